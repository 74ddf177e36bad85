#include "server/kv/unapplied_leases.h"

#include <utility>

#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command.h"
#include "server/kv/ttl_leases.h"

namespace kv {

std::vector<UnappliedLeases::Change> UnappliedLeases::ChangesOf(const Entry& entry) {
  using enum Change::Kind;
  if (entry.kind != EntryKind::kCommand) return {};
  const CommandView command = ReadCommand(entry.data).value_or(CommandView());
  std::vector<Change> changes;
  const auto add = [&](Change::Kind kind, Lease lease) {
    changes.push_back({.kind = kind,
                       .authorized = command.authorized,
                       .index = entry.index,
                       .lease = std::move(lease)});
  };
  if (command.kind == kvd::internal::ALARM) {
    add(kAlarm, {});
  } else if (command.kind == kvd::internal::LEASE_GRANT) {
    const auto grant = BodyOf<etcdserverpb::LeaseGrantRequest>(command);
    if (!grant.ok() || grant->id() == 0) return {};
    add(kGrant, {.id = grant->id(), .ttl = grant->ttl(), .granted = entry.index});
  } else if (command.kind == kvd::internal::LEASE_REVOKE) {
    const auto revoke = BodyOf<etcdserverpb::LeaseRevokeRequest>(command);
    if (revoke.ok() && !command.continues_revoke) add(kRevoke, {.id = revoke->id()});
  } else if (command.kind == kvd::internal::LEASE_EXPIRE) {
    const auto expiry = BodyOf<kvd::internal::LeaseExpiry>(command);
    // The state machine ignores expiries and checkpoints that were decided in another term.
    if (!expiry.ok() || expiry->term() != entry.term) return {};
    for (const auto& each : expiry->leases()) {
      add(kExpire, {.id = each.id(), .granted = each.granted()});
    }
  } else if (command.kind == kvd::internal::LEASE_CHECKPOINT) {
    const auto all = BodyOf<kvd::internal::LeaseCheckpoints>(command);
    if (!all.ok() || all->term() != entry.term) return {};
    for (const auto& each : all->checkpoints()) {
      add(kCheckpoint, {.id = each.id(), .remaining = each.remaining(), .granted = each.granted()});
    }
  }
  return changes;
}

void UnappliedLeases::Add(std::vector<Change> changes) {
  for (Change& change : changes) {
    const int64_t id = change.lease.id;
    if (change.kind == Change::Kind::kAlarm) ++alarms_;
    in_order_.push_back(by_lease_.emplace(id, std::move(change)));
  }
}

void UnappliedLeases::DropThrough(Index applied) {
  while (!in_order_.empty() && in_order_.front()->second.index <= applied) {
    if (in_order_.front()->second.kind == Change::Kind::kAlarm) --alarms_;
    by_lease_.erase(in_order_.front());
    in_order_.pop_front();
  }
}

UnappliedLeases::Prediction UnappliedLeases::Predict(int64_t id,
                                                     std::optional<Lease> applied) const {
  using enum Change::Kind;
  Prediction predicted{.lease = std::move(applied)};
  predicted.ended = predicted.lease && predicted.lease->ended();
  for (auto [at, end] = by_lease_.equal_range(id); at != end; ++at) {
    const Change& change = at->second;
    const bool exists = predicted.lease && !predicted.ended;
    const bool is_same_grant = predicted.lease && predicted.lease->granted == change.lease.granted;
    switch (change.kind) {
      case kGrant:
        // If the lease exists, the grant changes nothing: either it is a duplicate that will be
        // rejected, or it is the very grant that created the lease and has just been applied.
        if (exists) break;
        predicted.granted = true;
        // If the grant reuses the ID of an ended lease, make no prediction, because the Lessor
        // can't track the old and the new lease at once.
        if (predicted.lease) predicted.known = false;
        if (!predicted.lease) predicted.lease = change.lease;
        break;
      case kRevoke:
        if (exists && IsTtlLease(*predicted.lease)) break;  // TTL leases can't be revoked.
        if (exists && !change.authorized) predicted.known = false;
        predicted.ended = predicted.lease.has_value();
        break;
      case kExpire:
        // The expiry of an open TTL lease only starts its TTL and doesn't end it (ttl_leases.h).
        if (is_same_grant && !IsOpenTtlLease(*predicted.lease)) predicted.ended = true;
        break;
      case kCheckpoint:
        if (is_same_grant && !predicted.lease->ended()) {
          predicted.lease->remaining = change.lease.remaining;
        }
        break;
      case kAlarm:
        break;
    }
  }
  // A pending alarm could make the state machine reject the change that was just predicted.
  if (alarms_ > 0 && (predicted.granted || predicted.ended)) predicted.known = false;
  return predicted;
}

}  // namespace kv
