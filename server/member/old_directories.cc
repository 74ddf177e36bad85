#include "server/member/old_directories.h"

#include "base/status.h"

namespace kv {

absl::Status CheckProtectionIsKept(const DiskFacts& facts, const StartOptions& config) {
  constexpr uint32_t kVersionOf020 = 2;
  if (!facts.has_member || facts.cluster_version != kVersionOf020 ||
      config.ignored_protection.empty()) {
    return absl::OkStatus();
  }
  return FailedPrecondition(
      "{} is ignored when --config-file is set, as in etcd, but kvd 0.2.0 obeyed it; move the "
      "setting into the file, or remove it",
      config.ignored_protection);
}

bool CrashedBeforeFetchingBackup(const DiskFacts& facts, const StartOptions& config) {
  return !config.restore.from.empty() && !facts.restore &&
         facts.identity.state == cluster::State::kMember && facts.identity.bootstrapped_alone();
}

bool MayHaveUnrecordedRestore(const DiskFacts& facts) {
  const cluster::Identity& identity = facts.identity;
  return facts.has_jumped ||
         (identity.record && cluster::HoldsBackup(identity.record->initial_members()));
}

}  // namespace kv
