// Lease commands of the log: grant, revoke, expire, checkpoint.
//
// The state machine has no clock. It stores the granted TTL and the time left at the latest
// checkpoint. The leader decides when a lease has expired (lessor.h). A revoke or expiry deletes
// the attached keys with Batch::DeleteRange.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "server/kv/command.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"
#include "storage/mvcc/users.h"

namespace kv {

// The most bytes that one expiry or revoke command deletes, counting key + value + 1 KiB per key.
// A long key counts more. This bounds the memory that every member needs to apply it. Larger
// deletions take several revisions: the leader proposes LEASE_EXPIRE until all keys are gone, and
// LEASE_REVOKE fails with LeaseHasMoreError and is retried.
inline constexpr uint64_t kLeaseEndBytesMax = uint64_t{32} << 20;
// From this machine version on, the first of those commands ends the lease for good (Lease::ended).
// Earlier versions leave it one second to live, during which a new leader accepts renewals.
inline constexpr uint32_t kEndedLeaseVersion = 4;

// The effect of a command on a lease, for the leader's Lessor.
struct LeaseChange {
  // After kPartlyRevoked, which an expiry reports too, the lease still has some of its keys.
  enum class Kind : uint8_t { kGranted, kPartlyRevoked, kRevoked, kExpired, kCheckpointed };
  Kind kind = Kind::kGranted;
  Lease lease;  // The new state, or the last one if the lease is gone.
};

// The user for whom a command grants a lease.
struct LeaseOwner {
  std::string name = {};  // The value for Lease::owner.
  bool limited = false;   // CheckLeaseShare applies, because the user lacks the role root.
};
LeaseOwner LeaseOwnerOf(const CommandView& command, const Users& users, uint32_t cluster_version);

// Users without the role root share this many leases. The rest of kLeasesMax is reserved for root.
inline constexpr int64_t kSharedLeases = 1'000'000;
// Returns RESOURCE_EXHAUSTED if `user`, who owns `owned` of the cluster's `total` leases, may not
// get another. A user's share is half of what the others leave of kSharedLeases. So one large
// application needs no setting, and leaves room for the next.
// A change of this rule needs a new machine version.
absl::Status CheckLeaseShare(std::string_view user, int64_t owned, size_t total);

// Applies a LEASE_ command to the batch. It may take several revisions. Appends its effects to
// `changes`. `at` is the position of the log entry.
Reply DoLeaseCommand(Batch& batch, const CommandView& command, Position at,
                     uint32_t cluster_version, const LeaseOwner& owner,
                     std::vector<LeaseChange>& changes);

}  // namespace kv
