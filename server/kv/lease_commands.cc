#include "server/kv/lease_commands.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/coverage.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/errors.h"
#include "server/kv/ttl_leases.h"
#include "server/kv/txn.h"

namespace kv {
namespace {

using Changes = std::vector<LeaseChange>;
using Kind = LeaseChange::Kind;

// The per-key overhead that DeleteLease charges to its budget, on top of the key and value.
constexpr uint64_t kDeletedKeyOverhead = 1024;
// From cluster version kWorkLimitsVersion on, the memory needed to delete a lease's keys is limited
// to this multiple of the byte budget.
constexpr uint64_t kMemoryPerDeletedByte = 4;
// An upper bound on the size of a deletion event, without its key.
constexpr uint64_t kDeletionEventBytes = 64;
// The cluster version that added lease owners.
constexpr uint32_t kLeaseOwnerVersion = 2;

// Deletes a lease and its keys, and subtracts their size from `budget`. This takes one revision, or
// several for a large TTL lease (ttl_leases.h). If the budget runs out, returns false and keeps the
// lease with its remaining keys, marking `lease` as ended (see kEndedLeaseVersion).
bool DeleteLease(Batch& batch, Lease& lease, uint32_t version, uint64_t& budget) {
  const bool splits_revisions = IsTtlLease(lease);
  uint64_t revision_bytes = 0;
  // Fetch one more key than `budget` allows, to find out whether any keys remain.
  const std::vector<std::string> keys =
      batch.AttachedKeys(lease.id, budget / kDeletedKeyOverhead + 2, {}, budget);
  std::span<const std::string> rest = keys;
  ReadAhead ahead(batch.store(), [&rest](ReadAhead& upcoming) {
    for (const std::string& key : rest) upcoming.AddKey(key, /*with_value=*/false);
  });
  for (; !rest.empty(); rest = rest.subspan(1)) {
    const std::string& key = rest.front();
    if (budget == 0) {
      lease.remaining = version < kEndedLeaseVersion ? 1 : Lease::kEnded;
      batch.SetLease(lease);
      batch.Finish();
      return false;
    }
    if (keys.size() > 1) ahead.BeforeRead();
    uint64_t bytes = kDeletedKeyOverhead;
    for (const Batch::Deleted& deleted : batch.DeleteRange(KeyRange::FromRequest(key, {}))) {
      bytes += deleted.key.size() + deleted.record->value_bytes();
      // Count the value too, because a watcher may ask for it with prev_kv.
      revision_bytes += deleted.record->value_bytes();
      if (version < kWorkLimitsVersion) continue;
      bytes = std::max(bytes, MemoryToDelete(key, ViewOf(*deleted.record)) / kMemoryPerDeletedByte);
    }
    budget -= std::min(budget, bytes);
    revision_bytes += key.size() + kDeletionEventBytes;
    if (splits_revisions && revision_bytes >= kTtlRevisionBytes) {
      batch.Finish();
      revision_bytes = 0;
    }
  }
  batch.EraseLease(lease.id);
  batch.Finish();
  return true;
}

// Returns the lease `id` only if it was granted at log index `granted`, because ids can be reused.
std::optional<Lease> FindGranted(const Batch& batch, int64_t id, uint64_t granted) {
  std::optional<Lease> lease = batch.FindLease(id);
  if (lease && lease->granted != granted) return std::nullopt;
  return lease;
}

Reply Grant(Batch& batch, const CommandView& command, Position at, uint32_t version,
            const LeaseOwner& owner, Changes& changes) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<etcdserverpb::LeaseGrantRequest>(command));
  if (request.id() == 0) return ToStatus(api::Error::kLeaseNotFound);
  if (request.ttl() > kLeaseTtlMax) return ToStatus(api::Error::kLeaseTtlTooLarge);
  if (batch.FindLease(request.id())) return ToStatus(api::Error::kLeaseExists);
  size_t total = batch.leases();
  if (version >= kTtlLeaseVersion) {
    if (IsTtlLease(request.id())) return ReservedLeaseIdError();
    total -= static_cast<size_t>(batch.CountLeasesOf(std::string(kTtlLeaseOwner)));
  }
  if (owner.limited) {
    RETURN_IF_ERROR(CheckLeaseShare(owner.name, batch.CountLeasesOf(owner.name), total));
  }
  if (total >= kLeasesMax) return ToStatus(api::Error::kTooManyRequests);
  const Lease lease{
      .id = request.id(), .ttl = request.ttl(), .granted = at.index, .owner = owner.name};
  batch.SetLease(lease);
  changes.push_back({.kind = Kind::kGranted, .lease = lease});
  etcdserverpb::LeaseGrantResponse response;
  response.set_id(lease.id);
  response.set_ttl(lease.ttl);
  return ReplyWithRevision(batch.revision(), std::move(response));
}

Reply Revoke(Batch& batch, const CommandView& command, uint32_t version, Changes& changes) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<etcdserverpb::LeaseRevokeRequest>(command));
  std::optional<Lease> lease = batch.FindLease(request.id());
  // The continuation of a partial revoke must not hit a new lease that has reused the ID.
  const bool continues = command.continues_revoke && version >= kEndedLeaseVersion;
  if (!lease || (continues && !lease->ended())) return ToStatus(api::Error::kLeaseNotFound);
  if (IsTtlLease(*lease)) return TtlLeaseRevokeError();
  uint64_t budget = kLeaseDeletionBytesMax;
  const bool erased = DeleteLease(batch, *lease, version, budget);
  changes.push_back({.kind = erased ? Kind::kRevoked : Kind::kPartlyRevoked, .lease = *lease});
  if (!erased) return LeaseHasMoreError();
  return ReplyWithRevision(batch.revision(), etcdserverpb::LeaseRevokeResponse());
}

// Whether a command that was created in `term` also entered the log in that term. If not, callers
// ignore it, because a deposed leader does not know which leases its successor has renewed.
bool IsFromSameTerm(uint64_t term, Position at) {
  if (term == at.term) return true;
  COVER("lease.told_by_an_old_leader");
  return false;
}

Reply Expire(Batch& batch, const CommandView& command, Position at, uint32_t version,
             Changes& changes) {
  ASSIGN_OR_RETURN(const auto& expiry, BodyOf<kvd::internal::LeaseExpiry>(command));
  if (!IsFromSameTerm(expiry.term(), at)) return {};
  uint64_t budget = kLeaseDeletionBytesMax;
  for (const auto& expired : expiry.leases()) {
    std::optional<Lease> lease = FindGranted(batch, expired.id(), expired.granted());
    if (!lease) continue;
    if (IsOpenTtlLease(*lease)) {
      // An open TTL lease is still collecting keys (ttl_leases.h), so instead of deleting it, close
      // it and start its TTL. Changing `granted` makes a duplicate expiry a no-op.
      lease->granted = at.index;
      lease->remaining = lease->ttl;
      batch.SetLease(*lease);
      changes.push_back({.kind = Kind::kClosed, .lease = *lease});
      continue;
    }
    // If the budget runs out before all keys are deleted, the leader proposes the expiry again.
    const bool erased = DeleteLease(batch, *lease, version, budget);
    if (!erased && version < kEndedLeaseVersion) break;
    changes.push_back({.kind = erased ? Kind::kExpired : Kind::kPartlyRevoked, .lease = *lease});
  }
  return {};
}

Reply Checkpoint(Batch& batch, const CommandView& command, Position at, Changes& changes) {
  ASSIGN_OR_RETURN(const auto& checkpoints, BodyOf<kvd::internal::LeaseCheckpoints>(command));
  if (!IsFromSameTerm(checkpoints.term(), at)) return {};
  for (const auto& checkpoint : checkpoints.checkpoints()) {
    std::optional<Lease> lease = FindGranted(batch, checkpoint.id(), checkpoint.granted());
    if (!lease || lease->ended()) continue;
    lease->remaining = checkpoint.remaining();
    batch.SetLease(*lease);
    changes.push_back({.kind = Kind::kCheckpointed, .lease = *lease});
  }
  return {};
}

}  // namespace

LeaseOwner LeaseOwnerOf(const CommandView& command, const Users& users, uint32_t cluster_version) {
  if (!command.user || !users.enabled) return {};
  if (cluster_version < kLeaseOwnerVersion) return {};
  const User* user = users.Find(*command.user);  // A certificate may name an unknown user.
  return {.name = std::string(*command.user),
          .limited = user == nullptr || !user->roles.contains(kRoot)};
}

absl::Status CheckLeaseShare(std::string_view user, int64_t owned, size_t total) {
  const int64_t of_others = static_cast<int64_t>(total) - owned;
  const int64_t share = std::max<int64_t>(kSharedLeases - of_others, 0) / 2;
  if (owned < share) return absl::OkStatus();
  return WithReason(
      ErrorDetails::REASON_LIMIT_REACHED,
      ResourceExhausted(
          "too many leases: user {} owns {}, and its share is {}; revoke unused leases, or ask an "
          "administrator to check kvctl lease owners",
          user, owned, share),
      share);
}

size_t CountClientLeases(const Mvcc& store) {
  const auto ttl_leases = static_cast<size_t>(store.CountLeasesOf(std::string(kTtlLeaseOwner)));
  const size_t total = store.lease_count();
  return total - std::min(total, ttl_leases);  // Leases may expire between the two reads.
}

Reply DoLeaseCommand(Batch& batch, const CommandView& command, Position at,
                     uint32_t cluster_version, const LeaseOwner& owner, Changes& changes) {
  using enum kvd::internal::Kind;
  if (command.kind == LEASE_GRANT) {
    return Grant(batch, command, at, cluster_version, owner, changes);
  }
  if (command.kind == LEASE_REVOKE) return Revoke(batch, command, cluster_version, changes);
  if (command.kind == LEASE_EXPIRE) return Expire(batch, command, at, cluster_version, changes);
  return Checkpoint(batch, command, at, changes);
}

}  // namespace kv
