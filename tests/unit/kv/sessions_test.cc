#include "server/kv/sessions.h"

#include <catch2/catch_test_macros.hpp>
#include <cstdint>
#include <filesystem>
#include <map>
#include <string>
#include <vector>

#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

class SessionMachine : public MachineFixture {
 public:
  explicit SessionMachine(SessionLimits limits = {}) {
    Close();
    options().session_limits = limits;
    Open();
    kvd::internal::ClusterVersion raise;
    raise.set_version(kSessionVersion);
    REQUIRE(Do(kvd::internal::CLUSTER_VERSION, raise).status.ok());
  }

  Reply RunAs(const std::string& user, const std::string& command) {
    return Apply({Append(EntryKind::kCommand,
                         WithPrincipal(command, {user, Principal::kByCertificate}))})
        .front();
  }
  // Enables authentication, and gives each user the root role.
  void AddUsers(const std::vector<std::string>& names) {
    REQUIRE(Do(kvd::internal::ROOT_PASSWORD, kvd::internal::Password()).status.ok());
    for (const std::string& name : names) {
      kvd::internal::Password add;
      add.set_user(name);
      REQUIRE(RunAs("root", EncodeCommand(kvd::internal::USER_ADD, add)).status.ok());
      etcdserverpb::AuthUserGrantRoleRequest grant;
      grant.set_user(name);
      grant.set_role("root");
      REQUIRE(RunAs("root", EncodeCommand(kvd::internal::USER_GRANT_ROLE, grant)).status.ok());
    }
  }

  Reply TryOpenSession(const std::string& user) {
    return RunAs(user, EncodeCommand(kvd::internal::SESSION_OPEN, "", kSessionVersion));
  }
  uint64_t OpenSession(const std::string& user = "") {
    REQUIRE(TryOpenSession(user).status.ok());
    return entries().back()->index;
  }
  static std::string PutCommand(const WriteIdentity& identity, int64_t lease = 0) {
    etcdserverpb::PutRequest put;
    put.set_key("the-key");
    put.set_value("the-value");
    put.set_lease(lease);
    return EncodeCommand(kvd::internal::PUT, put) + EncodeIdentity(identity);
  }
  Reply Put(uint64_t session, uint64_t sequence, const std::string& user = "") {
    return RunAs(user, PutCommand({.session = session, .sequence = sequence}));
  }

  Revision revision() { return store().applied_state().revision; }
  std::map<uint64_t, std::string> Rows() {
    std::map<uint64_t, std::string> rows;
    const auto add = [&rows](uint64_t id, std::string_view row) {
      rows.emplace(id, row);
      return absl::OkStatus();
    };
    REQUIRE(store().Latest().VisitSessions(add).ok());
    return rows;
  }
};

bool IsExpiredSession(const Reply& reply) {
  return ReasonOf(reply.status) == ErrorDetails::REASON_SESSION_EXPIRED;
}

TEST_CASE("attempts in one batch execute once and get the same reply") {
  SessionMachine machine;
  const std::string put =
      SessionMachine::PutCommand({.session = machine.OpenSession(), .sequence = 1});
  const std::vector<Reply> replies = machine.Apply(
      {machine.Append(EntryKind::kCommand, put), machine.Append(EntryKind::kCommand, put)});
  CHECK((replies[0].status.ok() && replies[1].status.ok()));
  CHECK(replies[0].body == replies[1].body);
  CHECK(machine.revision() == 2);
}

TEST_CASE("a rejected write stays rejected after its cause is gone") {
  SessionMachine machine;
  const std::string put =
      SessionMachine::PutCommand({.session = machine.OpenSession(), .sequence = 1}, /*lease=*/7);
  const absl::Status first = machine.RunAs("", put).status;
  etcdserverpb::LeaseGrantRequest grant;
  grant.set_id(7);
  grant.set_ttl(60);
  REQUIRE(machine.Do(kvd::internal::LEASE_GRANT, grant).status.ok());
  for (const absl::Status& error : {first, machine.RunAs("", put).status}) {
    CHECK(ReasonOf(error) == ErrorDetails::REASON_LEASE_NOT_FOUND);
    CHECK(DetailsOf(error).is_final());
  }
  CHECK(machine.revision() == 1);
}

TEST_CASE("an attempt that the session can't match changes nothing, and is not final") {
  SessionMachine machine;
  const uint64_t session = machine.OpenSession();
  REQUIRE(machine.Put(session, 5).status.ok());
  const std::map<ErrorDetails::Reason, std::vector<WriteIdentity>> cases = {
      {ErrorDetails::REASON_SEQUENCE_TOO_OLD, {{.session = session, .sequence = 4}}},
      {ErrorDetails::REASON_INVALID_REQUEST, {{.session = session, .sequence = 5, .checksum = 1}}},
      {ErrorDetails::REASON_SESSION_EXPIRED,
       {{.session = session + 1, .sequence = 6}, {.session = session, .nonce = 1, .sequence = 6}}}};
  for (const auto& [reason, identities] : cases) {
    for (const WriteIdentity& identity : identities) {
      const absl::Status error = machine.RunAs("", SessionMachine::PutCommand(identity)).status;
      CHECK(ReasonOf(error) == reason);
      CHECK_FALSE(DetailsOf(error).is_final());
    }
  }
  CHECK(machine.revision() == 2);
}

TEST_CASE("eviction follows the order of use, also after a restart") {
  SessionMachine machine({.pool = 6, .share_min = 1, .total_max = 100});
  const std::vector<uint64_t> ids = {machine.OpenSession(), machine.OpenSession(),
                                     machine.OpenSession()};
  REQUIRE(machine.Put(ids[0], 1).status.ok());
  REQUIRE(machine.machine().Flush().ok());
  machine.CrashAndRecover();
  machine.OpenSession();
  CHECK(machine.Rows().size() == 3);
  CHECK(IsExpiredSession(machine.Put(ids[1], 1)));
  CHECK(machine.Put(ids[0], 1).status.ok());
  CHECK(machine.revision() == 2);
  CHECK(machine.Put(ids[2], 1).status.ok());
}

TEST_CASE("users can neither use nor evict each other's sessions, and the total is bounded") {
  SessionMachine machine({.pool = 4, .share_min = 2, .total_max = 3});
  machine.AddUsers({"ann", "bob", "eve"});
  const uint64_t of_ann = machine.OpenSession("ann");
  REQUIRE(machine.Put(of_ann, 1, "ann").status.ok());
  CHECK(IsExpiredSession(machine.Put(of_ann, 1, "bob")));
  CHECK(IsExpiredSession(machine.Put(of_ann, 2, "root")));
  for (int i = 0; i < 10; ++i) machine.OpenSession("bob");
  CHECK(machine.Rows().size() == 3);
  CHECK(machine.Put(of_ann, 2, "ann").status.ok());
  CHECK(ReasonOf(machine.TryOpenSession("eve").status) == ErrorDetails::REASON_LIMIT_REACHED);

  etcdserverpb::AuthUserDeleteRequest remove;
  remove.set_name("bob");
  REQUIRE(machine.RunAs("root", EncodeCommand(kvd::internal::USER_DELETE, remove)).status.ok());
  CHECK(machine.Rows().size() == 1);
  CHECK(machine.TryOpenSession("eve").status.ok());
}

TEST_CASE("a snapshot replaces the sessions of the member that installs it") {
  SessionMachine source;
  SessionMachine target;
  const uint64_t session = source.OpenSession();
  REQUIRE(target.OpenSession() == session);
  const Reply first = source.Put(session, 1);
  Snapshot snapshot = source.machine().CreateSnapshot(source.path() + "/taken").value();
  std::filesystem::copy(snapshot.path, target.path() + "/in");
  snapshot.path = target.path() + "/in";
  REQUIRE(target.machine().InstallSnapshot(snapshot).ok());
  target.Append(EntryKind::kEmpty, "");  // The snapshot covers this index.
  CHECK(target.Put(session, 1).body == first.body);
  CHECK(target.revision() == 2);
}

TEST_CASE("sessions are part of the state's hash only, and hold no key or value") {
  SessionMachine machine;
  const uint32_t keys = machine.store().Latest().Hash().value();
  const uint32_t state = machine.store().Latest().HashState().value();
  const uint64_t session = machine.OpenSession();
  CHECK(machine.store().Latest().Hash().value() == keys);
  CHECK(machine.store().Latest().HashState().value() != state);
  REQUIRE(machine.Put(session, 1).status.ok());
  CHECK_FALSE(machine.Rows().at(session).contains("the-"));
}

}  // namespace
}  // namespace kv
