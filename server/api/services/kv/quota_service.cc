#include "server/api/services/kv/quota_service.h"

#include <utility>

#include "server/api/services/common/responses.h"
#include "server/kv/quota_check.h"
#include "server/kv/quota_commands.h"

namespace kv::api {

Task<QuotaService::Changed> QuotaService::Set(const Call& call, kvd::v1::Quota request) {
  CO_RETURN_IF_ERROR(CheckQuota(QuotaOf(request)));
  co_return co_await parts_.context.Propose<kvd::v1::QuotaChangeResponse>(call,
                                                                          SetQuotaCommand(request));
}

Task<QuotaService::Changed> QuotaService::Remove(const Call& call,
                                                 kvd::v1::QuotaRemoveRequest request) {
  const Quota quota{.prefix = request.prefix()};
  CO_RETURN_IF_ERROR(CheckQuota(quota));
  co_return co_await parts_.context.Propose<kvd::v1::QuotaChangeResponse>(
      call, RemoveQuotaCommand(quota.prefix));
}

Task<kvd::v1::QuotaListResponse> QuotaService::List(const Call& call, kvd::v1::QuotaListRequest) {
  CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
  const auto list = [&](const ShouldContinue&) -> absl::StatusOr<kvd::v1::QuotaListResponse> {
    return VisibleTo(call.principal);
  };
  co_return co_await RunRead(parts_.reads, ReadScheduler::Long(call), list);
}

kvd::v1::QuotaListResponse QuotaService::VisibleTo(const Principal& principal) const {
  const Permissions permissions = parts_.context.PermissionsOf(principal);
  kvd::v1::QuotaListResponse response;
  parts_.context.FillCurrentHeader(response.mutable_header());
  for (kvd::v1::QuotaStatus& status : parts_.guard.Describe()) {
    if (MaySeeQuotaUsage(permissions, status.quota().prefix())) {
      *response.add_quotas() = std::move(status);
    }
  }
  const AutoCompaction& policy = parts_.options.auto_compaction;
  response.set_compacts_automatically(policy.period > absl::ZeroDuration() || policy.revisions > 0);
  return response;
}

}  // namespace kv::api
