// The texts by which a client recognizes a damaged member.
#pragma once

namespace kv {

// The message of a request that has failed because of the disk begins with these words.
inline constexpr char kDiskErrorText[] = "this member has an error of its disk";
// In Maintenance.Status, the error of a member that serves an old state because of damage.
inline constexpr char kStalledText[] = "damaged disk; the member cannot apply its log";

}  // namespace kv
