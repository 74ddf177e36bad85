#include "server/kv/cluster_version.h"

#include "base/status.h"

namespace kv {

constexpr uint32_t kNewestOfRelease = 5;
[[maybe_unused]] constexpr uint32_t kOldestOfRelease = 3;

// server/CMakeLists.txt defines these macros to imitate later releases for the upgrade tests.
#if defined(KVD_AFTER_NEXT)
const uint32_t kMaxClusterVersion = kNewestOfRelease + 2;
const uint32_t kMinClusterVersion = kNewestOfRelease + 1;
const uint32_t kOldestVersionToJoin = kMinClusterVersion;
#else
#if defined(KVD_NEXT)
const uint32_t kMaxClusterVersion = kNewestOfRelease + 1;
#else
const uint32_t kMaxClusterVersion = kNewestOfRelease;
#endif
const uint32_t kMinClusterVersion = kOldestOfRelease;
// A cluster led by kvd 0.3.0 stays at the initial version while one of its initial members is
// missing. That member's replacement may already run this release, and must be able to join.
const uint32_t kOldestVersionToJoin = kInitialClusterVersion;
#endif

absl::Status CheckCanApply(std::string_view subject, uint32_t version, uint32_t newest) {
  if (version <= newest) return absl::OkStatus();
  return FailedPrecondition(
      "{} needs cluster version {}, but this release is too old: it supports at most version {}; "
      "use a newer release",
      subject, version, newest);
}

absl::Status CheckClusterVersion(std::string_view subject, uint32_t version, uint32_t newest) {
  if (version != kInitialClusterVersion && version < kMinClusterVersion) {
    return FailedPrecondition(
        "{} needs cluster version {}, but this release is too new: it requires version {} or "
        "later; go through kvd 0.3.0 first: start or restore the data with that release, and run "
        "it on all members until \"kvctl status\" shows no upgrade in progress",
        subject, version, kMinClusterVersion);
  }
  return CheckCanApply(subject, version, newest);
}

}  // namespace kv
