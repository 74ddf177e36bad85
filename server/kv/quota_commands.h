// The commands that create, change, correct and remove quotas (storage/mvcc/quotas.h).
#pragma once

#include <cstdint>
#include <string>

#include "server/kv/command.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"

namespace kvd::v1 {
class Quota;
}

namespace kv {

inline constexpr uint32_t kQuotaVersion = 2;  // The cluster version that added quotas.

// Fails with INVALID_ARGUMENT if the prefix is empty or too long, or if a limit is negative.
absl::Status CheckQuota(const Quota& quota);
// Fails if adding a quota for `prefix` would overlap another quota or exceed kQuotasMax.
absl::Status CheckRoomForQuota(const Quotas& quotas, const std::string& prefix);

kvd::v1::Quota QuotaMessage(const Quota& quota);
Quota QuotaOf(const kvd::v1::Quota& message);
std::string SetQuotaCommand(const kvd::v1::Quota& quota);
std::string RemoveQuotaCommand(const std::string& prefix);

// Applies QUOTA_SET, QUOTA_REMOVE or QUOTA_CORRECTION. `index` is the command's log index.
Reply DoQuotaCommand(Batch& batch, const CommandView& command, Index index);

}  // namespace kv
