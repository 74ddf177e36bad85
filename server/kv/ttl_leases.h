// TTL leases implement the per-key TTLs of the kvd.v1 API. Keys with similar TTLs that were put at
// about the same time share one lease, so the number of leases doesn't depend on the number of keys
// or puts.
//
// TTLs are rounded up to about 1,500 classes. A TTL lease goes through two phases:
//
//   1. Open. A put attaches its key to the open lease of its class, and creates that lease if there
//      is none. The leader's Lessor counts down a short window instead of the TTL.
//   2. Closed. When the window ends, the leader proposes an ordinary expiry. For an open lease, the
//      state machine deletes nothing and grants the lease again, now with the full TTL.
//
// The TTL starts only after the last put has been applied, so no key expires early. Commands carry
// no timestamps, so neither clock skew nor a delayed put can affect other keys. A key can expire
// late, by at most the sum of the rounding (1.6%), the window (2% or 0.4 s), the clock drift margin
// (0.5%) and two of the leader's ticks and commits. A class in constant use has about 50 leases,
// plus one per recent failover.
//
// Clients can't renew or revoke a TTL lease. They may attach keys to it, which doesn't extend it.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/entry.h"
#include "server/kv/command.h"
#include "server/kv/lease_commands.h"
#include "storage/mvcc/mvcc.h"

namespace etcdserverpb {
class TxnRequest;
}  // namespace etcdserverpb

namespace kv {

inline constexpr uint32_t kTtlLeaseVersion = 4;     // The cluster version that TTL puts need.
inline constexpr int64_t kKeyTtlMax = 315'360'000;  // Ten years, in seconds.
// From this cluster version on, `ignore_lease` in a command with TTL puts fails if the key is
// missing, as it does in other commands.
inline constexpr uint32_t kStrictKeepTtlVersion = 5;
// The Lease::owner of all TTL leases.
inline constexpr std::string_view kTtlLeaseOwner = "(keys with a TTL)";
// When a TTL lease expires, the deletion of its keys is split into revisions of about this many
// bytes of keys and values, because a watcher gets each revision in one message.
inline constexpr uint64_t kTtlRevisionBytes = uint64_t{1} << 20;

// The first overload only checks whether the ID is in the range reserved for TTL leases. An
// ordinary lease from etcd or older data may have such an ID too, so use the second overload
// to decide how to treat an existing lease.
bool IsTtlLease(int64_t id);
bool IsTtlLease(const Lease& lease);
// Whether this is a TTL lease that new puts still attach keys to. Lease::remaining is 0 while the
// lease is open, and closing the lease sets it to the full TTL.
bool IsOpenTtlLease(const Lease& lease);
// Whether the lease was granted after the log index `index`. If a lease with the same ID existed at
// that index, it has since ended. Always false for a TTL lease, because closing one changes its
// Lease::granted.
bool IsGrantedAfter(const Lease& lease, uint64_t index);

absl::Status ReservedLeaseIdError();
absl::Status TtlLeaseRevokeError();

// Rounds a TTL in [1, kKeyTtlMax] up to its class. TTLs up to 128 seconds are unchanged.
int64_t RoundUpTtl(int64_t ttl);
// How long a lease with this rounded TTL stays open.
absl::Duration TtlWindow(int64_t ttl);

// Returns bytes to append to an encoded Command. They set ttl_puts and the min_version it needs.
std::string EncodeTtlPuts();
bool HasTtlPuts(const CommandView& command);
// Turns a request with TTL puts into an ordinary transaction, by replacing each TTL with the ID of
// an open lease. New leases are granted at log index `index` and appended to `changes`. Those
// leases stay even if the transaction then fails, and later puts use them.
absl::Status ResolveTtls(Batch& batch, Index index, uint32_t cluster_version,
                         etcdserverpb::TxnRequest& request, std::vector<LeaseChange>& changes);
// Like ResolveTtls, for a command that lists its TTLs in Command.ttls.
absl::Status ResolveTtlList(Batch& batch, Index index, std::string_view ttls,
                            etcdserverpb::TxnRequest& request, std::vector<LeaseChange>& changes);

}  // namespace kv
