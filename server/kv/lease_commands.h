// Applies the lease commands: grant, revoke, expire and checkpoint.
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

// The most bytes that one expire or revoke command deletes, counting key + value + 1 KiB per key
// (more for long keys). This bounds the memory needed to apply the command. A larger lease is
// deleted over several revisions: the leader proposes LEASE_EXPIRE until all keys are gone, and
// LEASE_REVOKE fails with LeaseHasMoreError and is retried.
inline constexpr uint64_t kLeaseDeletionBytesMax = uint64_t{32} << 20;
// From this cluster version on, a partly deleted lease is marked as Lease::ended. The lease can
// then no longer be renewed, listed, attached to keys or granted again, and any leader will finish
// deleting it. In earlier versions it has one second left instead, so a new leader may renew it.
inline constexpr uint32_t kEndedLeaseVersion = 4;

// The effect of a command on a lease, for the leader's Lessor.
struct LeaseChange {
  // kPartlyRevoked means that a revoke or an expiry has deleted only some of the lease's keys.
  // kClosed means that a lease shared by keys with a TTL has stopped collecting keys and started to
  // count down (ttl_leases.h).
  enum class Kind : uint8_t {
    kGranted,
    kPartlyRevoked,
    kRevoked,
    kExpired,
    kCheckpointed,
    kClosed
  };
  Kind kind = Kind::kGranted;
  Lease lease;  // The lease after the change, or just before it if the lease was deleted.
};

// The user who will own a newly granted lease.
struct LeaseOwner {
  std::string name = {};  // The value for Lease::owner.
  bool limited = false;   // True for non-root users, to whom CheckLeaseShare applies.
};
LeaseOwner LeaseOwnerOf(const CommandView& command, const Users& users, uint32_t cluster_version);

// All non-root users together can own this many leases. The rest of kLeasesMax is for root.
inline constexpr int64_t kSharedLeases = 1'000'000;
// Returns RESOURCE_EXHAUSTED if `user`, who owns `owned` of the cluster's `total` leases, may not
// have another. A user's share is (kSharedLeases - other users' leases) / 2, so a large
// application works without configuration and still leaves room for the next one. Changing this
// rule requires a new cluster version.
absl::Status CheckLeaseShare(std::string_view user, int64_t owned, size_t total);

// Returns the number of leases that count toward the limits. This excludes the leases that kvd
// creates for keys with a TTL (ttl_leases.h).
size_t CountClientLeases(const Mvcc& store);

// Applies a LEASE_* command to the batch, possibly creating several revisions, and appends its
// effects to `changes`. `at` is the position of the log entry.
Reply DoLeaseCommand(Batch& batch, const CommandView& command, Position at,
                     uint32_t cluster_version, const LeaseOwner& owner,
                     std::vector<LeaseChange>& changes);

}  // namespace kv
