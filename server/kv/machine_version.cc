#include "server/kv/machine_version.h"

#include "base/status.h"

namespace kv {

constexpr uint32_t kNewestOfRelease = 3;
[[maybe_unused]] constexpr uint32_t kOldestOfRelease = 1;

// server/CMakeLists.txt defines these macros to imitate later releases for the upgrade tests.
#if defined(KVD_AFTER_NEXT)
const uint32_t kMachineVersion = kNewestOfRelease + 2;
const uint32_t kOldestMachineVersion = kNewestOfRelease + 1;
#elif defined(KVD_NEXT)
const uint32_t kMachineVersion = kNewestOfRelease + 1;
const uint32_t kOldestMachineVersion = kOldestOfRelease;
#else
const uint32_t kMachineVersion = kNewestOfRelease;
const uint32_t kOldestMachineVersion = kOldestOfRelease;
#endif

absl::Status CheckMachineVersion(std::string_view subject, uint32_t version, uint32_t newest) {
  if (version > newest) {
    return FailedPrecondition(
        "{} needs machine version {}, but this release is too old: it supports at most version {}; "
        "use a newer release",
        subject, version, newest);
  }
  if (version < kOldestMachineVersion) {
    return FailedPrecondition(
        "{} needs machine version {}, but this release is too new: it supports no version below "
        "{}; use an older release, and upgrade one release at a time",
        subject, version, kOldestMachineVersion);
  }
  return absl::OkStatus();
}

}  // namespace kv
