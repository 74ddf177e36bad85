// Implements kvd.v1.Quotas, which sets, removes and lists per-prefix quotas.
#pragma once

#include "proto/kvd/v1/quota.pb.h"
#include "server/api/limits/quota_reporter.h"
#include "server/api/limits/read_scheduler.h"
#include "server/api/services/common/context.h"

namespace kv::api {

class QuotaService {
 public:
  struct Parts : CommonParts {
    ReadScheduler& reads;
    QuotaReporter& guard;
  };
  explicit QuotaService(const Parts& parts) : parts_(parts) {}

  using Changed = Encoded<kvd::v1::QuotaChangeResponse>;
  Task<Changed> Set(const Call& call, kvd::v1::Quota request);
  Task<Changed> Remove(const Call& call, kvd::v1::QuotaRemoveRequest request);
  Task<kvd::v1::QuotaListResponse> List(const Call& call, kvd::v1::QuotaListRequest request);

 private:
  kvd::v1::QuotaListResponse VisibleTo(const Principal& principal) const;

  const Parts parts_;
};

}  // namespace kv::api
