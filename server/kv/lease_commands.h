// Lease commands of the log: grant, revoke, expire, checkpoint.
//
// The state machine has no clock. It stores the granted TTL and the time left at the latest
// checkpoint. The leader decides when a lease has expired (lessor.h). The lease of each key is part
// of the key's record (Batch), so a revoke deletes the keys as a DeleteRange does.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

#include "server/kv/command.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// The limit for the keys that one command deletes when leases expire or are revoked. Counts keys,
// values and one KiB per key, because a deletion needs several times its bytes in memory on every
// member. Such a command cannot be refused. If there is more to delete, it is done in several
// revisions: the leader proposes LEASE_EXPIRE again, and LEASE_REVOKE fails with LeaseHasMoreError
// and is proposed again.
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
