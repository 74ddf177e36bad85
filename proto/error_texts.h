// Error message fragments that clients match to recognize corrupt members and quota errors.
// Released clients match them too, so they cannot be reworded.
#pragma once

namespace kv {

// The message prefix of a request that failed with a disk error.
inline constexpr char kDiskErrorText[] = "this member has an error of its disk";
// Maintenance.Status reports this error if corruption stops the member from applying its log.
inline constexpr char kStalledText[] = "damaged disk; the member cannot apply its log";
// Marks a quota error as a rate limit, which means that the request can be retried later.
inline constexpr char kRateLimitText[] = "its limit of writes per second is";
// Separates the description of a quota error from the advice that follows it.
inline constexpr char kAdviceSeparator[] = "; nothing was changed; ";

}  // namespace kv
