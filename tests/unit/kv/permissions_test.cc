#include <catch2/catch_test_macros.hpp>

#include "server/kv/errors.h"
#include "tests/support/rounds.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"
#include "tests/unit/kv/permissions_oracle.h"

namespace kv {
namespace {

// A machine with the users of a new PermissionsOracle, and the leases 1 and 2.
struct MachineWithUsers : MachineFixture {
  MachineWithUsers() {
    for (const std::string& command : test::PermissionsDice::Setup()) REQUIRE(Run(command).ok());
    for (const int64_t id : {1, 2}) {
      etcdserverpb::LeaseGrantRequest grant;
      grant.set_id(id);
      grant.set_ttl(10);
      REQUIRE(Do(kvd::internal::LEASE_GRANT, grant).status.ok());
    }
  }
  absl::Status Run(const std::string& command) {
    return Apply({Append(EntryKind::kCommand, command)}).front().status;
  }
};

TEST_CASE("a million decisions about random roles and requests agree with the oracle") {
  INFO("KVD_SEED=" << test::Seed());
  Dice dice(test::Seed());
  test::PermissionsDice draw([&dice](uint64_t bound) { return dice.Below(bound); });
  MachineWithUsers fixture;
  test::PermissionsOracle oracle;
  int allowed = 0;
  constexpr int kRounds = test::Rounds(2000);
  for (int round = 0; round < kRounds; ++round) {
    CAPTURE(round);
    // One run of the machine, so that a put also sees what its batch has changed.
    const test::PermissionsDice::Change change = draw.DrawChange();
    change.effect(oracle);
    std::vector<EntryPtr> run = {fixture.Append(EntryKind::kCommand, change.command)};
    std::vector<absl::Status> expected;
    for (int i = 0; i < 4; ++i) {
      test::Needs needs;
      const etcdserverpb::PutRequest put = draw.DrawPut(needs, 2);
      const Principal principal{draw.Name(), Principal::kByCertificate};
      run.push_back(fixture.Append(
          EntryKind::kCommand, WithPrincipal(draw.Command(kvd::internal::PUT, put), principal)));
      expected.push_back(oracle.May(principal.user, needs) ? absl::OkStatus()
                                                           : PermissionDeniedError());
      if (expected.back().ok()) oracle.attached[put.key()] = put.lease();
    }
    const std::vector<Reply> replies = fixture.Apply(run);
    for (size_t i = 0; i < expected.size(); ++i) REQUIRE(replies[i + 1].status == expected[i]);
    if (round % 100 == 0) {
      REQUIRE(fixture.machine().Flush().ok());
      fixture.CrashAndRecover();
    }

    const std::string user = draw.Name();
    const Permissions permissions =
        fixture.store().PermissionsWithLeases({user, Principal::kByCertificate});
    for (int i = 0; i < 250; ++i) {
      test::Needs needs;
      const etcdserverpb::TxnRequest txn = draw.DrawTxn(needs, 2);
      const bool may = oracle.May(user, needs);
      if (permissions.Check(txn).ok() != may) FAIL(txn.ShortDebugString() << " allowed: " << may);
      allowed += may ? 1 : 0;
      const test::Keys watched = draw.Range();
      if (permissions.CheckRead(KeyRange::FromRequest(watched.key, watched.end)).ok() !=
          oracle.May(user, authpb::Permission::READ, watched)) {
        FAIL("a watch from " << watched.key << " to " << watched.end);
      }
    }
  }
  CHECK((allowed > kRounds * 250 / 20 && allowed < kRounds * 250 / 20 * 19));
}

TEST_CASE("a command whose login has ended on its way to the log is refused") {
  MachineWithUsers fixture;
  const auto run = [&fixture](const Principal& principal) {
    return fixture.Run(WithPrincipal(EncodeCommand(kvd::internal::TXN, std::string()), principal));
  };
  const uint64_t revision = fixture.store().users()->revision;
  kvd::internal::Password password;
  password.set_user("0");
  REQUIRE(fixture.Do(kvd::internal::USER_CHANGE_PASSWORD, password).status.ok());
  CHECK(run({"0", revision}) == ToStatus(api::Error::kInvalidAuthToken));
  CHECK(run({"0", revision + 1}).ok());
  CHECK(run({"1", revision}).ok());
  CHECK(run({}) == ToStatus(api::Error::kUserEmpty));
  CHECK(run({"stranger", Principal::kByServiceAccount}) == ToStatus(api::Error::kInvalidAuthToken));
}

TEST_CASE("users and roles have a limited size") {
  MachineWithUsers fixture;
  const auto add = [&fixture](char name) {
    etcdserverpb::AuthRoleAddRequest role;
    role.set_name(std::string(kUsersBytesMax / 2, name));
    return fixture.Run(WithPrincipal(test::PermissionsDice::Command(kvd::internal::ROLE_ADD, role),
                                     {kRoot, Principal::kByCertificate}));
  };
  CHECK(add('a').ok());
  CHECK(absl::IsResourceExhausted(add('b')));
  CHECK(fixture.store().users()->roles.size() == 5);
}

}  // namespace
}  // namespace kv
