#include "server/api/limits/quota_reporter.h"

#include "server/kv/errors.h"
#include "server/kv/quota_commands.h"

namespace kv::api {

void QuotaReporter::CountIfRejected(const absl::Status& error) {
  const std::optional<std::string> prefix = kQuotaExceededTag.SubjectOf(error);
  if (!prefix) return;
  const MutexLock lock(mutex_);
  // With this many entries, most belong to quotas that no longer exist, so start over.
  if (rejections_.size() > 2 * kQuotasMax) rejections_.clear();
  ++rejections_[*prefix];
}

std::vector<kvd::v1::QuotaStatus> QuotaReporter::Describe() const {
  const std::shared_ptr<const Quotas> quotas = store_->quotas();
  std::vector<kvd::v1::QuotaStatus> all(quotas == nullptr ? 0 : quotas->size());
  for (size_t i = 0; i < all.size(); ++i) {
    const Quotas::Entry& quota = (*quotas)[i];
    const QuotaUsage& use = quotas->use(i);
    kvd::v1::QuotaStatus& status = all[i];
    *status.mutable_quota() = QuotaMessage(quota);
    status.set_declared(quota.declared);
    status.set_keys(use.keys);
    status.set_bytes(use.bytes());
    status.set_history_bytes(quota.measured ? use.history_bytes : 0);
    status.set_measuring(!quota.measured);
    status.set_writes(use.writes);
    const MutexLock lock(mutex_);
    const auto rejected = rejections_.find(quota.prefix);
    if (rejected != rejections_.end()) status.set_refusals(rejected->second);
  }
  return all;
}

}  // namespace kv::api
