// The texts by which a client recognizes a damaged member, and the refusals of a quota.
#pragma once

namespace kv {

// The message of a request that has failed because of the disk begins with these words.
inline constexpr char kDiskErrorText[] = "this member has an error of its disk";
// In Maintenance.Status, the error of a member that serves an old state because of damage.
inline constexpr char kStalledText[] = "damaged disk; the member cannot apply its log";
// A quota's error has these words if the same request can succeed after a pause.
inline constexpr char kOverRateText[] = "its limit of writes per second is";
// In a quota's error, these words stand between the facts and the advice.
inline constexpr char kBeforeAdviceText[] = "; nothing was changed; ";

}  // namespace kv
