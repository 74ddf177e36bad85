#include "server/kv/ttl_leases.h"

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <cstdint>
#include <string>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "server/kv/lessor.h"
#include "server/kv/txn.h"
#include "server/kv/unapplied_leases.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

class TtlMachine : public MachineFixture {
 public:
  explicit TtlMachine(uint32_t version = kTtlLeaseVersion) { RaiseTo(version); }

  void RaiseTo(uint32_t version) {
    kvd::internal::ClusterVersion raise;
    raise.set_version(version);
    REQUIRE(Do(kvd::internal::CLUSTER_VERSION, raise).status.ok());
  }
  static std::string PutCommand(const std::string& key, int64_t ttl, bool keep_ttl = false) {
    etcdserverpb::TxnRequest txn;
    etcdserverpb::PutRequest& put = *txn.add_success()->mutable_request_put();
    put.set_key(key);
    put.set_lease(ttl);
    put.set_ignore_lease(keep_ttl);
    return EncodeCommand(kvd::internal::TXN, txn) + EncodeLimits({}) + EncodeTtlPuts();
  }
  absl::Status Run(const std::string& command) {
    return Apply({Append(EntryKind::kCommand, command)}).front().status;
  }
  // Returns the key's lease, or a lease with ID 0 if it has none.
  Lease Put(const std::string& key, int64_t ttl, bool keep_ttl = false) {
    REQUIRE(Run(PutCommand(key, ttl, keep_ttl)).ok());
    return Find(store().Latest().Get(key).value()->lease);
  }
  Lease Find(int64_t id) { return store().mvcc()->FindLease(id).value_or(Lease()); }
  void Expire(const Lease& lease) {
    kvd::internal::LeaseExpiry expiry;
    expiry.set_term(1);
    auto& expired = *expiry.add_leases();
    expired.set_id(lease.id);
    expired.set_granted(lease.granted);
    REQUIRE(Do(kvd::internal::LEASE_EXPIRE, expiry).status.ok());
  }
  absl::Status Grant(int64_t id) {
    etcdserverpb::LeaseGrantRequest grant;
    grant.set_id(id);
    grant.set_ttl(60);
    return Do(kvd::internal::LEASE_GRANT, grant).status;
  }
  absl::Status Revoke(int64_t id) {
    etcdserverpb::LeaseRevokeRequest revoke;
    revoke.set_id(id);
    return Do(kvd::internal::LEASE_REVOKE, revoke).status;
  }
  int64_t keys() { return store().applied_state().keys; }
};

TEST_CASE("every TTL class keeps the bound on lateness and has its own lease") {
  // Two of the leader's ticks, and 100 ms for each of the two commits.
  const absl::Duration delays = absl::Milliseconds(400);
  TtlMachine machine;
  std::vector<EntryPtr> puts;
  for (int64_t shortest = 1; shortest <= kKeyTtlMax; shortest = RoundUpTtl(shortest) + 1) {
    CAPTURE(shortest);
    const int64_t rounded = RoundUpTtl(shortest);
    REQUIRE(rounded >= shortest);
    REQUIRE(RoundUpTtl(rounded) == rounded);
    const absl::Duration ttl = absl::Seconds(shortest);
    const absl::Duration latest = WithDriftMargin(TtlWindow(rounded) + absl::Seconds(rounded));
    REQUIRE(latest + delays - ttl <= std::max(ttl / 20, absl::Seconds(1)));
    REQUIRE(latest / TtlWindow(rounded) <= 52);
    puts.push_back(machine.Append(EntryKind::kCommand, TtlMachine::PutCommand("k", shortest)));
  }
  machine.Apply(puts);
  const std::vector<Lease> leases = machine.store().mvcc()->Leases();
  CHECK(leases.size() == puts.size());
  CHECK(leases.size() < 1600);
  CHECK(std::ranges::all_of(leases, IsOpenTtlLease));
  CHECK(CountClientLeases(*machine.store().mvcc()) == 0);
  CHECK(absl::IsInvalidArgument(machine.Run(TtlMachine::PutCommand("k", kKeyTtlMax + 1))));
  CHECK(absl::IsInvalidArgument(machine.Run(TtlMachine::PutCommand("k", -1))));
}

TEST_CASE("the first expiry of a TTL lease closes it, and the second deletes its keys") {
  TtlMachine machine;
  const Lease first = machine.Put("a", 30);
  CHECK(machine.Put("b", 30) == first);
  machine.Expire(first);
  machine.Expire(first);  // A retry of the same command.
  CHECK(machine.keys() == 2);
  CHECK(machine.Put("c", 30).id != first.id);

  machine.CrashAndRecover();
  machine.Expire(machine.Find(first.id));
  CHECK(machine.keys() == 1);
  CHECK(machine.store().mvcc()->lease_count() == 1);
}

TEST_CASE("a put can keep or drop a TTL") {
  TtlMachine machine;
  const Lease lease = machine.Put("a", 30);
  CHECK(machine.Put("a", 0, /*keep_ttl=*/true) == lease);
  CHECK(machine.Put("missing", 0, /*keep_ttl=*/true).id == 0);
  CHECK(machine.Put("a", 0).id == 0);
}

TEST_CASE("keeping the TTL of a missing key fails once all members agree on that") {
  TtlMachine machine;
  machine.options().max_cluster_version = kStrictKeepTtlVersion;
  machine.CrashAndRecover();
  machine.RaiseTo(kStrictKeepTtlVersion);
  CHECK_FALSE(machine.Run(TtlMachine::PutCommand("missing", 0, /*keep_ttl=*/true)).ok());
  CHECK(machine.keys() == 0);
  const Lease lease = machine.Put("a", 30);
  CHECK(machine.Put("a", 0, /*keep_ttl=*/true) == lease);
}

TEST_CASE("the lessor starts a TTL after the window, and never renews it") {
  TtlMachine machine;
  const Lease first = machine.Put("a", 86'400);
  Lessor lessor(absl::Seconds(1));
  lessor.Granted(first, absl::ZeroDuration());
  const absl::Duration closed_at = WithDriftMargin(TtlWindow(first.ttl));
  CHECK(lessor.TakeCheckpoints(closed_at / 2, 10).empty());
  CHECK(lessor.TakeExpired(closed_at / 2, 10).empty());
  CHECK(lessor.TakeExpired(closed_at, 10).size() == 1);
  CHECK(lessor.SecondsLeft(first.id, closed_at) == first.ttl);

  machine.Expire(first);
  UnappliedLeases unapplied;
  unapplied.Add(UnappliedLeases::ChangesOf(*machine.entries().back()));
  CHECK_FALSE(unapplied.Predict(first.id, first).ended);

  lessor.Granted(machine.Find(first.id), closed_at);
  const absl::Duration end = closed_at + absl::Seconds(first.ttl);
  CHECK(lessor.Renew(first.id, end).value_or(Lessor::Renewal()).ttl < first.ttl / 100);
  CHECK(lessor.TakeExpired(end, 10).empty());
  CHECK(lessor.TakeExpired(end + absl::Seconds(first.ttl) / 100, 10).size() == 1);

  // A new leader closes the lease without waiting for another window.
  lessor.Begin({first}, absl::ZeroDuration());
  CHECK(lessor.TakeExpired(absl::Seconds(2), 10).size() == 1);
}

TEST_CASE("etcd requests can't affect the other keys of a TTL lease") {
  TtlMachine machine;
  machine.Expire(machine.Put("a", 30));
  const Lease lease = machine.store().mvcc()->Leases().at(0);
  CHECK(absl::IsFailedPrecondition(machine.Revoke(lease.id)));
  CHECK(machine.Grant(lease.id + 1) == ReservedLeaseIdError());
  etcdserverpb::PutRequest put;
  put.set_key("b");
  put.set_lease(lease.id);
  CHECK(machine.Do(kvd::internal::PUT, put).status.ok());
  CHECK(machine.Find(lease.id) == lease);
  CHECK(machine.keys() == 2);
}

TEST_CASE("an older lease with a reserved ID stays an ordinary lease") {
  const int64_t id = TtlMachine().Put("a", 60).id;
  TtlMachine machine(kTtlLeaseVersion - 1);
  CHECK_FALSE(machine.Run(TtlMachine::PutCommand("a", 60)).ok());
  REQUIRE(machine.Grant(id).ok());
  machine.RaiseTo(kTtlLeaseVersion);
  CHECK(machine.Put("a", 60).id != id);
  CHECK(machine.Revoke(id).ok());
  CHECK(machine.keys() == 1);
}

TEST_CASE("a large TTL lease expires in revisions that fit a message") {
  constexpr size_t kKeyBytes = size_t{16} << 10;
  TtlMachine machine;
  Lease lease;
  for (int i = 0; i < 160; ++i) {
    lease = machine.Put(std::to_string(i) + std::string(kKeyBytes, 'k'), 30);
  }
  const Revision before = machine.store().applied_state().revision;
  machine.Expire(lease);
  machine.Expire(machine.Find(lease.id));
  CHECK(machine.keys() == 0);
  CHECK(machine.store().applied_state().revision == before + 3);  // For 2.5 MiB of keys.
}

}  // namespace
}  // namespace kv
