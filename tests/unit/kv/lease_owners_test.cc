#include <catch2/catch_test_macros.hpp>
#include <map>
#include <string>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "server/kv/lease_commands.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

std::string GrantCommandOf(const std::string& user, int64_t id) {
  etcdserverpb::LeaseGrantRequest request;
  request.set_id(id);
  request.set_ttl(60);
  return WithPrincipal(EncodeCommand(kvd::internal::LEASE_GRANT, request),
                       {user, Principal::kByCertificate});
}

TEST_CASE("a certificate without a user gets no lease from machine version 3 on") {
  MachineFixture fixture;
  REQUIRE(fixture.Do(kvd::internal::ROOT_PASSWORD, kvd::internal::Password()).status.ok());
  for (const uint32_t version : {2U, 3U}) {
    kvd::internal::ClusterVersion raise;
    raise.set_version(version);
    fixture.Do(kvd::internal::CLUSTER_VERSION, raise);
    const auto entry = fixture.Append(EntryKind::kCommand, GrantCommandOf("stranger", version));
    CHECK(fixture.Apply({entry})[0].status.ok() == (version == 2));
  }
}

TEST_CASE("a lease has an owner from machine version 2 on, if authentication is enabled") {
  using Owners = std::map<std::string, int64_t>;
  MachineFixture fixture;
  const auto grant = [&fixture](const std::string& user, int64_t id) {
    return fixture.Apply({fixture.Append(EntryKind::kCommand, GrantCommandOf(user, id))})[0]
        .status.ok();
  };
  REQUIRE(fixture.Do(kvd::internal::ROOT_PASSWORD, kvd::internal::Password()).status.ok());
  CHECK(grant("ann", 1));
  kvd::internal::ClusterVersion raise;
  raise.set_version(2);
  fixture.Do(kvd::internal::CLUSTER_VERSION, raise);
  CHECK((grant("ann", 2) && grant("bob", 3) && !grant("bob", 2)));
  fixture.Do(kvd::internal::AUTH_DISABLE, etcdserverpb::AuthDisableRequest());
  CHECK(grant("ann", 4));

  kvd::internal::LeaseCheckpoints checkpoints;
  checkpoints.set_term(fixture.entries().back()->term);
  auto& checkpoint = *checkpoints.add_checkpoints();
  checkpoint.set_id(2);
  checkpoint.set_granted(fixture.store().mvcc()->Leases(2).at(0).granted);
  checkpoint.set_remaining(30);
  fixture.Do(kvd::internal::LEASE_CHECKPOINT, checkpoints);
  CHECK(fixture.store().mvcc()->Leases(2).at(0).remaining == 30);
  CHECK(fixture.store().mvcc()->LeaseOwners() == Owners{{"", 2}, {"ann", 1}, {"bob", 1}});

  REQUIRE(fixture.machine().Flush().ok());
  fixture.CrashAndRecover();
  etcdserverpb::LeaseRevokeRequest revoke;
  revoke.set_id(3);
  fixture.Do(kvd::internal::LEASE_REVOKE, revoke);
  CHECK(fixture.store().mvcc()->LeaseOwners() == Owners{{"", 2}, {"ann", 1}});
}

TEST_CASE("a user's share is half of the leases that the others leave") {
  CHECK(CheckLeaseShare("bob", 249'999, 749'999).ok());
  CHECK(absl::IsResourceExhausted(CheckLeaseShare("bob", 250'000, 750'000)));
  CHECK(absl::IsResourceExhausted(CheckLeaseShare("bob", 0, 1'000'000)));
  CHECK(absl::IsResourceExhausted(CheckLeaseShare("bob", 0, kLeasesMax)));
}

TEST_CASE("the machine enforces the share of leases within a batch, except for root") {
  const test::TemporaryDirectory directory;
  const std::shared_ptr<Database> database =
      OpenRocksDatabase(rocksdb::Env::Default(), directory.path("db"), {}).value();
  REQUIRE(Mvcc::Create(*database, {.index = 1, .term = 1}, {}).ok());
  const std::shared_ptr<Mvcc> store = Mvcc::Open(database, {}).value();
  Batch batch(*store);
  int64_t id = 0;
  while (id < 499'999) batch.SetLease({.id = ++id, .owner = "ann"});
  Users users;
  users.enabled = true;
  users.users.Set("ann", {.password_hash = {}, .roles = {"shop"}});
  const auto grant = [&](const std::string& user) {
    const std::string bytes = GrantCommandOf(user, ++id);
    const CommandView command = ReadCommand(bytes).value_or(CommandView());
    std::vector<LeaseChange> changes;
    return DoLeaseCommand(batch, command, {}, 2, LeaseOwnerOf(command, users, 2), changes).status;
  };
  CHECK(grant("ann").ok());
  CHECK(absl::IsResourceExhausted(grant("ann")));
  batch.EraseLease(1);
  CHECK(grant("ann").ok());
  CHECK(grant("bob").ok());
  users.users.Set("ann", {.password_hash = {}, .roles = {kRoot}});
  CHECK(grant("ann").ok());
}

}  // namespace
}  // namespace kv
