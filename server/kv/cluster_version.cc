#include "server/kv/cluster_version.h"

#include "base/status.h"

namespace kv {

constexpr uint32_t kNewestOfRelease = 5;
[[maybe_unused]] constexpr uint32_t kNewestOfPreviousRelease = 4;

// server/CMakeLists.txt defines these macros to imitate later releases for the upgrade tests.
#if defined(KVD_AFTER_NEXT)
const uint32_t kMaxClusterVersion = kNewestOfRelease + 2;
const uint32_t kMinClusterVersion = kNewestOfRelease + 1;
#elif defined(KVD_NEXT)
const uint32_t kMaxClusterVersion = kNewestOfRelease + 1;
const uint32_t kMinClusterVersion = kNewestOfPreviousRelease;
#else
const uint32_t kMaxClusterVersion = kNewestOfRelease;
const uint32_t kMinClusterVersion = kNewestOfPreviousRelease;
#endif

absl::Status CheckCanApply(std::string_view subject, uint32_t version, uint32_t newest) {
  if (version <= newest) return absl::OkStatus();
  return FailedPrecondition(
      "{} needs cluster version {}, but this release is too old: it supports at most version {}; "
      "use a newer release",
      subject, version, newest);
}

}  // namespace kv
