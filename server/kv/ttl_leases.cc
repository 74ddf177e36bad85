#include "server/kv/ttl_leases.h"

#include <algorithm>
#include <bit>
#include <optional>

#include "base/bytes.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"

namespace kv {
namespace {

// The ID of a TTL lease consists of this 32-bit prefix ("kttl"), 11 bits for the TTL class, and 21
// bits for a slot number that tells apart the leases of that class.
constexpr int64_t kTtlIdPrefix = 0x6b74746c;
constexpr int64_t kSlotsPerTtlClass = int64_t{1} << 21;
// TTLs are grouped into classes by rounding them up to this many significant bits.
constexpr int kTtlClassBits = 7;

// Returns how many low bits of `ttl` are rounded away.
int DroppedTtlBits(int64_t ttl) {
  const int width = 64 - std::countl_zero(static_cast<uint64_t>(ttl));
  return std::max(width - kTtlClassBits, 0);
}

int64_t FirstIdOfTtlClass(int64_t rounded_ttl) {
  const int dropped = DroppedTtlBits(rounded_ttl);
  // Number the classes consecutively, by encoding the TTL like a float: exponent, then mantissa.
  const int64_t number = (int64_t{dropped} << (kTtlClassBits - 1)) + (rounded_ttl >> dropped);
  return (kTtlIdPrefix << 32) + number * kSlotsPerTtlClass;
}

// Returns the ID of the open lease in the class of `ttl`. Grants a new lease if none is open.
int64_t EnsureOpenTtlLease(Batch& batch, Index index, int64_t ttl,
                           std::vector<LeaseChange>& changes) {
  const int64_t rounded = RoundUpTtl(ttl);
  const int64_t first = FirstIdOfTtlClass(rounded);
  // A class has at most one open lease, so all members find the same one.
  const std::optional<int64_t> open_id =
      batch.FindLeaseIf(first, first + kSlotsPerTtlClass, IsOpenTtlLease);
  if (open_id) return *open_id;
  // Derive the first slot to try from the log index, so that IDs are rarely reused.
  auto slot = static_cast<int64_t>(index % uint64_t{kSlotsPerTtlClass});
  while (batch.FindLease(first + slot)) slot = (slot + 1) % kSlotsPerTtlClass;
  const Lease lease{
      .id = first + slot, .ttl = rounded, .granted = index, .owner = std::string(kTtlLeaseOwner)};
  batch.SetLease(lease);
  changes.push_back({.kind = LeaseChange::Kind::kGranted, .lease = lease});
  return lease.id;
}

}  // namespace

bool IsTtlLease(int64_t id) { return id >> 32 == kTtlIdPrefix; }

bool IsTtlLease(const Lease& lease) {
  return IsTtlLease(lease.id) && lease.owner == kTtlLeaseOwner;
}

bool IsOpenTtlLease(const Lease& lease) { return lease.remaining == 0 && IsTtlLease(lease); }

bool IsGrantedAfter(const Lease& lease, uint64_t index) {
  return lease.granted > index && !IsTtlLease(lease);
}

absl::Status ReservedLeaseIdError() {
  return InvalidArgument(
      "lease IDs that start with {:x} are reserved for keys with a TTL; choose another ID",
      kTtlIdPrefix);
}

absl::Status TtlLeaseRevokeError() {
  return absl::FailedPreconditionError(
      "the lease is shared by keys with a TTL and cannot be revoked; delete your keys instead");
}

int64_t RoundUpTtl(int64_t ttl) {
  const int64_t step = int64_t{1} << DroppedTtlBits(ttl);
  return (ttl + step - 1) / step * step;
}

absl::Duration TtlWindow(int64_t ttl) {
  return std::max(absl::Milliseconds(400), absl::Seconds(ttl) / 50);
}

std::string EncodeTtlPuts() {
  kvd::internal::Command suffix;
  suffix.set_min_version(kTtlLeaseVersion);
  suffix.set_ttl_puts(true);
  return suffix.SerializeAsString();
}

bool HasTtlPuts(const CommandView& command) {
  // Below kTtlLeaseVersion, the field ttl_puts has no meaning.
  return command.ttl_puts && command.min_version >= kTtlLeaseVersion &&
         command.kind == kvd::internal::TXN;
}

absl::Status ResolveTtls(Batch& batch, Index index, uint32_t cluster_version,
                         etcdserverpb::TxnRequest& request, std::vector<LeaseChange>& changes) {
  for (auto* ops : {request.mutable_success(), request.mutable_failure()}) {
    for (etcdserverpb::RequestOp& op : *ops) {
      if (op.has_request_txn()) {
        RETURN_IF_ERROR(
            ResolveTtls(batch, index, cluster_version, *op.mutable_request_txn(), changes));
      }
      if (!op.has_request_put()) continue;
      etcdserverpb::PutRequest& put = *op.mutable_request_put();
      // kvd 0.4.0 creates a missing key without a lease, and all members must do the same.
      if (cluster_version < kStrictKeepTtlVersion && put.ignore_lease() &&
          batch.Get(put.key()) == nullptr) {
        put.set_ignore_lease(false);
      }
      const int64_t ttl = put.lease();  // In a TTL put, the lease field holds the TTL.
      if (ttl < 0 || ttl > kKeyTtlMax) {
        return InvalidArgument("the TTL must be between 1 and {} seconds", kKeyTtlMax);
      }
      if (ttl > 0) put.set_lease(EnsureOpenTtlLease(batch, index, ttl, changes));
    }
  }
  return absl::OkStatus();
}

absl::Status ResolveTtlList(Batch& batch, Index index, std::string_view ttls,
                            etcdserverpb::TxnRequest& request, std::vector<LeaseChange>& changes) {
  ByteReader list(ttls);
  for (etcdserverpb::RequestOp& op : *request.mutable_success()) {
    const int64_t ttl = list.U32();
    if (!list.ok() || ttl > kKeyTtlMax) return MalformedCommandError("list of TTLs");
    if (ttl == 0 || !op.has_request_put()) continue;
    op.mutable_request_put()->set_lease(EnsureOpenTtlLease(batch, index, ttl, changes));
  }
  return absl::OkStatus();
}

}  // namespace kv
