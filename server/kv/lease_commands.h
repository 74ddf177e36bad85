// Lease commands of the log: grant, revoke, expire, checkpoint.
//
// The state machine has no clock. It stores the granted TTL and the time left at the latest
// checkpoint. The leader decides when a lease has expired (lessor.h). A revoke or expiry deletes
// the attached keys with Batch::DeleteRange.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "server/kv/command.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// The most bytes that one expiry or revoke command deletes, counting key + value + 1 KiB per key.
// This bounds the memory that every member needs to apply it. Larger deletions take several
// revisions: the leader proposes LEASE_EXPIRE again, and LEASE_REVOKE fails with LeaseHasMoreError
// and is retried.
inline constexpr uint64_t kLeaseEndBytesMax = uint64_t{32} << 20;

// The effect of a command on a lease, for the leader's Lessor.
struct LeaseChange {
  enum class Kind : uint8_t { kGranted, kRevoked, kExpired, kCheckpointed };
  Kind kind = Kind::kGranted;
  Lease lease;  // The new state, or the last one if the lease is gone.
};

// Applies a LEASE_ command to the batch. It may take several revisions. Appends its effects to
// `changes`. `at` is the position of the log entry.
Reply DoLeaseCommand(Batch& batch, const CommandView& command, Position at,
                     std::vector<LeaseChange>& changes);

}  // namespace kv
