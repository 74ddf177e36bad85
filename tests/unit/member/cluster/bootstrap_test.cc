// A founder's answers to records that no correct coordinator sends. bootstrap_explore_test never
// reaches most of them, because its coordinators check first. The founder must refuse them anyway,
// because two processes may have the same name.
#include "server/member/cluster/bootstrap.h"

#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <functional>
#include <string>
#include <vector>

#include "base/status.h"
#include "proto/internal/protocol.h"
#include "server/member/cluster/hello.h"
#include "tests/unit/member/cluster/messages.h"
#include "tests/unit/member/cluster/on_disk.h"

namespace kv::cluster {
namespace {

const std::vector<ListedMember> kList = {{.name = "a", .peer_urls = {"http://a:1"}},
                                         {.name = "b", .peer_urls = {"http://b:1"}}};

BootstrapOptions ListOptions(const std::string& name) {
  return {.name = name,
          .list = kList,
          .client_urls = {"http://" + name + ":2"},
          .token_hash = HashToken("t"),
          .config_hash = HashConfiguration("t", kList),
          .version = "test"};
}

Identity BlankB() {
  Identity identity;
  identity.node_uuid = MakeNodeUuid(0, 0xb);
  return identity;
}

// Returns a record that a proposes.
BootstrapRecord RecordOf(uint64_t cluster_id, uint64_t attempt) {
  return MakeBootstrapRecord(
      cluster_id, attempt, HashToken("t"),
      {MakeInitialMember("a", MakeNodeUuid(0, 0xa), 1, {"http://a:1"}, {"http://a:2"}),
       MakeInitialMember("b", MakeNodeUuid(0, 0xb), 2, {"http://b:1"}, {"http://b:2"})});
}

// The Hello that a sends once it is a member of this cluster.
NodeStatus HelloOfMember(uint64_t cluster_id) {
  NodeStatus member = BlankStatus();
  member.set_name("a");
  member.set_state(ToWire(State::kMember));
  member.set_cluster_id(cluster_id);
  return member;
}

bool HasText(std::string_view text, std::string_view part) {
  return text.find(part) != std::string::npos;
}

TEST_CASE("a founder refuses records that do not fit, and keeps what it promised") {
  struct Row {
    const char* what;
    std::function<void(BootstrapRecord&)> change;
    const char* refusal;
  };
  const std::vector<Row> rows = {
      {"another token", [](BootstrapRecord& r) { r.set_token_hash(HashToken("x")); },
       "a different --initial-cluster-token"},
      {"another name", [](BootstrapRecord& r) { r.mutable_initial_members(0)->set_name("c"); },
       "a different --initial-cluster"},
      {"another address",
       [](BootstrapRecord& r) { r.mutable_initial_members(0)->set_peer_urls(0, "http://c:1"); },
       "a different --initial-cluster"},
      {"a founder more", [](BootstrapRecord& r) { r.add_initial_members()->set_name("c"); },
       "a different --initial-cluster"},
      {"nobody", [](BootstrapRecord& r) { r.clear_initial_members(); },
       "a different --initial-cluster"},
      {"no cluster id", [](BootstrapRecord& r) { r.set_cluster_id(0); }, "a duplicate ID or disk"},
      {"no member id", [](BootstrapRecord& r) { r.mutable_initial_members(0)->set_member_id(0); },
       "a duplicate ID or disk"},
      {"one member id twice",
       [](BootstrapRecord& r) { r.mutable_initial_members(0)->set_member_id(2); },
       "a duplicate ID or disk"},
      {"one disk twice",
       [](BootstrapRecord& r) {
         r.mutable_initial_members(0)->set_node_uuid(MakeNodeUuid(0, 0xb));
       },
       "a duplicate ID or disk"},
      {"an earlier disk of this founder",
       [](BootstrapRecord& r) {
         r.mutable_initial_members(1)->set_node_uuid(MakeNodeUuid(0, 0xbb));
       },
       "the disk of \"b\" was replaced"},
  };
  for (const Row& row : rows) {
    INFO(row.what);
    OnDisk bootstrap(ListOptions("b"), BlankB(), 1);
    BootstrapRecord record = RecordOf(7, 1);
    row.change(record);
    const Bootstrap::Output output = bootstrap.OnPrepareRequest(record);
    REQUIRE(absl::IsFailedPrecondition(output.verdict));
    CHECK(HasText(Message(output.verdict), row.refusal));
    CHECK_FALSE(output.persist.has_value());
    CHECK(bootstrap.identity().state == State::kBlank);
  }
}

TEST_CASE("no cluster is bootstrapped together with a release that is too old") {
  const uint32_t theirs = GENERATE(0U, 4U);
  const bool too_old = theirs == 0;
  BootstrapOptions options = ListOptions("b");
  options.max_cluster_version = 5;
  options.min_cluster_version = 4;
  OnDisk bootstrap(options, BlankB(), 1);
  BootstrapRecord record = RecordOf(7, 1);
  record.mutable_initial_members(0)->set_max_cluster_version(theirs);
  record.mutable_initial_members(1)->set_max_cluster_version(5);
  const Bootstrap::Output output = bootstrap.OnPrepareRequest(record);
  CHECK(HasText(Message(output.verdict), "incompatible versions") == too_old);
  CHECK((bootstrap.identity().state == State::kBlank) == too_old);
}

TEST_CASE("a promise binds to the disk that asked for it") {
  OnDisk bootstrap(ListOptions("b"), BlankB(), 1);
  CHECK(bootstrap.OnPrepareRequest(RecordOf(7, 1)).verdict.ok());
  // A twin of a runs on another disk at the same time.
  BootstrapRecord twin = RecordOf(8, 1);
  twin.mutable_initial_members(0)->set_node_uuid(MakeNodeUuid(0, 0xaa));
  const Bootstrap::Output output = bootstrap.OnPrepareRequest(twin);
  CHECK(HasText(Message(output.verdict), "agreed to bootstrap cluster 7"));
  CHECK_FALSE(output.persist.has_value());
  CHECK(bootstrap.identity().record == RecordOf(7, 1));
  // A member of the twin's cluster does not make this disk a member either.
  CHECK_FALSE(bootstrap.OnHelloRequest(HelloOfMember(8)).halt.ok());
  CHECK_FALSE(bootstrap.IsMember());
}

TEST_CASE("of one disk's records the newest holds, whatever comes late") {
  OnDisk bootstrap(ListOptions("b"), BlankB(), 1);
  CHECK(bootstrap.OnPrepareRequest(RecordOf(7, 1)).verdict.ok());
  CHECK(bootstrap.OnPrepareRequest(RecordOf(8, 2)).verdict.ok());
  CHECK(HasText(Message(bootstrap.OnPrepareRequest(RecordOf(7, 1)).verdict),
                "a newer bootstrap record"));
  CHECK(HasText(Message(bootstrap.OnPrepareRequest(RecordOf(9, 2)).verdict),
                "a newer bootstrap record"));
  // A repeated request is granted without another write.
  const Bootstrap::Output again = bootstrap.OnPrepareRequest(RecordOf(8, 2));
  CHECK(again.verdict.ok());
  CHECK_FALSE(again.persist.has_value());
  CHECK_FALSE(bootstrap.OnHelloRequest(HelloOfMember(7)).halt.ok());
  CHECK(bootstrap.OnHelloRequest(HelloOfMember(8)).halt.ok());
  CHECK(bootstrap.identity().cluster_id == 8);
  CHECK(bootstrap.identity().member_id == 2);
}

TEST_CASE("a disk does not become a founder of a cluster that it has not promised") {
  OnDisk bootstrap(ListOptions("b"), BlankB(), 1);
  CHECK_FALSE(bootstrap.OnHelloRequest(HelloOfMember(7)).halt.ok());
  CHECK(bootstrap.identity().state == State::kBlank);
}

TEST_CASE("a member promises nothing and stays what it is") {
  OnDisk bootstrap(ListOptions("b"), BlankB(), 1);
  bootstrap.OnPrepareRequest(RecordOf(7, 1));
  bootstrap.OnHelloRequest(HelloOfMember(7));
  REQUIRE(bootstrap.IsMember());
  CHECK(HasText(Message(bootstrap.OnPrepareRequest(RecordOf(8, 2)).verdict),
                "is a member of cluster 7"));
  CHECK_FALSE(bootstrap.OnHelloRequest(HelloOfMember(7)).persist.has_value());
  CHECK_FALSE(bootstrap.OnHelloRequest(HelloOfMember(8)).persist.has_value());
  CHECK(bootstrap.Tick().requests.empty());
  CHECK(StateOf(bootstrap.node_status()) == State::kMember);
}

TEST_CASE("a promise and a member of another cluster contradict each other") {
  OnDisk bootstrap(ListOptions("b"), BlankB(), 1);
  bootstrap.OnPrepareRequest(RecordOf(7, 1));
  NodeStatus member = HelloOfMember(8);
  const Bootstrap::Output output = bootstrap.OnHelloResponse("a", 1, member);
  REQUIRE(absl::IsFailedPrecondition(output.halt));
  CHECK(HasText(Message(output.halt),
                "agreed to bootstrap cluster 7, but \"a\" is a member of cluster 8"));
  CHECK_FALSE(bootstrap.IsMember());
  // A member of the promised cluster shows that this disk has missed the commit.
  member.set_cluster_id(7);
  CHECK(bootstrap.OnHelloResponse("a", 2, member).halt.ok());
  CHECK(bootstrap.IsMember());
}

TEST_CASE("an answer from somebody else at the address is no answer") {
  OnDisk bootstrap(ListOptions("b"), BlankB(), 1);
  NodeStatus other = BlankStatus();
  other.set_name("x");
  other.set_state(ToWire(State::kMember));
  other.set_cluster_id(8);
  CHECK(bootstrap.OnHelloResponse("a", 1, other).halt.ok());
  REQUIRE(bootstrap.Missing().size() == 1);
  CHECK(HasText(bootstrap.Missing().front(), "the address belongs to \"x\""));
}

TEST_CASE("a copied data directory and another protocol are named") {
  OnDisk bootstrap(ListOptions("b"), BlankB(), 1);
  OnDisk copy(ListOptions("a"), BlankB(), 2);
  bootstrap.OnHelloResponse("a", 1, copy.node_status());
  CHECK(HasText(bootstrap.Missing().front(), "is a copy of this member's"));

  Identity other;
  other.node_uuid = MakeNodeUuid(0, 0xa);
  NodeStatus future = OnDisk(ListOptions("a"), other, 3).node_status();
  future.set_protocol_min(kProtocolMax + 1);
  future.set_protocol_max(kProtocolMax + 1);
  bootstrap.OnHelloResponse("a", 1, future);
  CHECK(HasText(bootstrap.Missing().front(), "speaks protocol"));
  future.set_protocol_min(1);
  future.set_protocol_max(1);
  bootstrap.OnHelloResponse("a", 1, future);
  CHECK(HasText(bootstrap.Missing().front(), "speaks protocols 1 to 1"));

  NodeStatus removed = OnDisk(ListOptions("a"), other, 3).node_status();
  removed.set_state(ToWire(State::kRemoved));
  bootstrap.OnHelloResponse("a", 1, removed);
  CHECK(HasText(bootstrap.Missing().front(), "was removed from cluster"));
}

}  // namespace
}  // namespace kv::cluster
