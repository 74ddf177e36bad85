#include "server/kv/quota_commands.h"

#include <algorithm>

#include "base/log_limit.h"
#include "base/status.h"
#include "proto/internal/command.pb.h"
#include "proto/kvd/v1/quota.pb.h"

namespace kv {
namespace {

// A quota that is declared in the members' configuration can't be changed by clients, because the
// leader would revert the change.
absl::Status CheckMayChange(const Quotas::Entry& entry, const CommandView& command) {
  if (!entry.declared || !command.user) return absl::OkStatus();
  return FailedPrecondition(
      "the quota for {} is declared in the server configuration; change it there",
      QuoteForLog(entry.prefix));
}

absl::Status SetQuota(Batch& batch, const CommandView& command, Index log_index) {
  ASSIGN_OR_RETURN(const auto request, BodyOf<kvd::v1::Quota>(command));
  RETURN_IF_ERROR(CheckQuota(QuotaOf(request)));
  Quotas& quotas = batch.ChangeQuotas();
  RETURN_IF_ERROR(CheckRoomForQuota(quotas, request.prefix()));
  std::optional<size_t> index = quotas.FindPrefix(request.prefix());
  if (!index) {
    index = quotas.Insert(request.prefix());
    quotas.MutableEntry(*index).correction_index = log_index;
    quotas.use(*index).keys = batch.Count(RangeOfPrefix(request.prefix()), batch.revision());
  }
  Quotas::Entry& entry = quotas.MutableEntry(*index);
  RETURN_IF_ERROR(CheckMayChange(entry, command));
  entry.declared = !command.user;
  if (request.has_bytes()) entry.bytes = request.bytes();
  if (request.has_keys()) entry.keys = request.keys();
  if (request.has_writes_per_second()) entry.writes_per_second = request.writes_per_second();
  return absl::OkStatus();
}

absl::Status RemoveQuota(Batch& batch, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto request, BodyOf<kvd::v1::QuotaRemoveRequest>(command));
  Quotas& quotas = batch.ChangeQuotas();
  const std::optional<size_t> index = quotas.FindPrefix(request.prefix());
  // A command without a user comes from the leader, and may remove only a declared quota. Otherwise
  // a leader acting on stale state could remove a quota that a client has since created.
  if (!index || (!command.user && !quotas[*index].declared)) {
    return NotFound("no quota found for prefix {}; see \"kvctl quota list\"",
                    QuoteForLog(request.prefix()));
  }
  RETURN_IF_ERROR(CheckMayChange(quotas[*index], command));
  quotas.Erase(*index);
  return absl::OkStatus();
}

absl::Status CorrectQuotas(Batch& batch, const CommandView& command, Index log_index) {
  ASSIGN_OR_RETURN(const auto correction, BodyOf<kvd::internal::QuotaCorrection>(command));
  Quotas& quotas = batch.ChangeQuotas();
  for (const auto& difference : correction.differences()) {
    const std::optional<size_t> index = quotas.FindPrefix(difference.prefix());
    if (!index) continue;
    Quotas::Entry& entry = quotas.MutableEntry(*index);
    // Skip the difference if the quota has been corrected or recreated since it was measured.
    if (entry.correction_index != difference.stamp()) continue;
    // correction_index must always grow, even though log indexes start over after a restore.
    entry.correction_index = std::max(log_index, entry.correction_index + 1);
    entry.measured = correction.compacted();
    quotas.use(*index).live_bytes += difference.live_bytes();
    quotas.use(*index).history_bytes += difference.history_bytes();
  }
  return absl::OkStatus();
}

}  // namespace

absl::Status CheckQuota(const Quota& quota) {
  if (quota.prefix.empty() || quota.prefix.size() > kQuotaPrefixBytesMax) {
    return InvalidArgument("a quota prefix must be 1 to {} bytes long, got {}",
                           kQuotaPrefixBytesMax, quota.prefix.size());
  }
  if (std::min({quota.bytes, quota.keys, quota.writes_per_second}) >= 0) return absl::OkStatus();
  return InvalidArgument("the quota for {} has a negative limit; use 0 for no limit",
                         QuoteForLog(quota.prefix));
}

absl::Status CheckRoomForQuota(const Quotas& quotas, const std::string& prefix) {
  if (quotas.FindPrefix(prefix)) return absl::OkStatus();
  if (const std::optional<size_t> other = quotas.FindOverlap(RangeOfPrefix(prefix))) {
    return FailedPrecondition(
        "the prefix {} overlaps the quota for {}, and a key can have only one quota; remove that "
        "quota first",
        QuoteForLog(prefix), QuoteForLog(quotas[*other].prefix));
  }
  if (quotas.size() < kQuotasMax) return absl::OkStatus();
  return FailedPrecondition("too many quotas: the limit is {}; remove one first", kQuotasMax);
}

kvd::v1::Quota QuotaMessage(const Quota& quota) {
  kvd::v1::Quota message;
  message.set_prefix(quota.prefix);
  message.set_bytes(quota.bytes);
  message.set_keys(quota.keys);
  message.set_writes_per_second(quota.writes_per_second);
  return message;
}

Quota QuotaOf(const kvd::v1::Quota& message) {
  return {message.prefix(), message.bytes(), message.keys(), message.writes_per_second()};
}

std::string SetQuotaCommand(const kvd::v1::Quota& quota) {
  return EncodeCommand(kvd::internal::QUOTA_SET, quota.SerializeAsString(), kQuotaVersion);
}

std::string RemoveQuotaCommand(const std::string& prefix) {
  kvd::v1::QuotaRemoveRequest request;
  request.set_prefix(prefix);
  return EncodeCommand(kvd::internal::QUOTA_REMOVE, request.SerializeAsString(), kQuotaVersion);
}

Reply DoQuotaCommand(Batch& batch, const CommandView& command, Index index) {
  if (command.kind == kvd::internal::QUOTA_SET) RETURN_IF_ERROR(SetQuota(batch, command, index));
  if (command.kind == kvd::internal::QUOTA_REMOVE) RETURN_IF_ERROR(RemoveQuota(batch, command));
  if (command.kind == kvd::internal::QUOTA_CORRECTION) {
    RETURN_IF_ERROR(CorrectQuotas(batch, command, index));
  }
  return ReplyWithRevision(batch.revision(), kvd::v1::QuotaChangeResponse());
}

}  // namespace kv
