// Reactions of a blank disk under discovery, one case each: to members, to the leader that admits
// it, and to the marker.
#include <catch2/catch_test_macros.hpp>
#include <string>
#include <vector>

#include "base/status.h"
#include "server/member/cluster/bootstrap.h"
#include "server/member/cluster/hello.h"
#include "server/member/cluster/join.h"
#include "server/member/cluster/marker_protocol.h"
#include "server/member/cluster/membership_rules.h"
#include "tests/unit/member/cluster/messages.h"
#include "tests/unit/member/cluster/on_disk.h"

namespace kv::cluster {
namespace {

const std::vector<ListedMember> kSlots = {{.name = "a", .peer_urls = {"http://a:1"}},
                                          {.name = "b", .peer_urls = {"http://b:1"}},
                                          {.name = "c", .peer_urls = {"http://c:1"}}};

BootstrapOptions OptionsOf(const std::string& name) {
  BootstrapOptions options;
  options.name = name;
  options.peer_urls = {"http://" + name + ":1"};
  options.client_urls = {"http://" + name + ":2"};
  options.token_hash = HashToken("t");
  options.version = "test";
  options.discovery.emplace().join_list = kSlots;
  return options;
}

Identity BlankDisk(uint64_t number) {
  Identity identity;
  identity.node_uuid = MakeNodeUuid(0, number);
  return identity;
}

NodeStatus MemberAt(const std::string& name, uint64_t cluster_id, uint64_t disk) {
  NodeStatus member = BlankStatus();
  member.set_name(name);
  member.set_node_uuid(MakeNodeUuid(0, disk));
  member.set_state(ToWire(State::kMember));
  member.set_cluster_id(cluster_id);
  member.set_member_id(disk);
  member.set_token_hash(HashToken("t"));
  return member;
}

// A record that b proposes, although a is the coordinator.
BootstrapRecord RecordOf(uint64_t cluster_id) {
  BootstrapRecord record = MakeBootstrapRecord(cluster_id, 1, HashToken("t"));
  for (uint64_t i = 0; i < kSlots.size(); ++i) {
    *record.add_initial_members() =
        MakeInitialMember(kSlots[i].name, MakeNodeUuid(0, 0xa + i), i + 1, kSlots[i].peer_urls);
  }
  return record;
}

JoinAnswer GrantOf(uint64_t cluster_id, MemberId id) {
  JoinAnswer grant;
  grant.set_kind(JoinAnswer::GRANTED);
  grant.set_cluster_id(cluster_id);
  grant.set_member_id(id);
  return grant;
}

bool AsksToJoin(const Bootstrap::Output& output) {
  for (const Bootstrap::Request& ask : output.requests) {
    if (ask.kind == Bootstrap::Request::Kind::kJoin) return true;
  }
  return false;
}

bool Contains(std::string_view text, std::string_view part) {
  return text.find(part) != std::string::npos;
}

TEST_CASE("a blank disk joins the members it meets, once at a time") {
  OnDisk bootstrap(OptionsOf("c"), BlankDisk(0xc), 1);
  CHECK_FALSE(AsksToJoin(bootstrap.Tick()));
  bootstrap.OnHelloResponse("a", 1, MemberAt("a", 7, 0xa));
  CHECK(AsksToJoin(bootstrap.Tick()));
  CHECK_FALSE(AsksToJoin(bootstrap.Tick()));
  const JoinRequest request = bootstrap.MakeJoinRequest();
  CHECK(request.name() == "c");
  CHECK(request.node_uuid() == MakeNodeUuid(0, 0xc));
  CHECK_FALSE(request.added());
  bootstrap.OnJoinResponse("a", MakeStatus(absl::StatusCode::kUnavailable, "no leader"));
  CHECK(Contains(bootstrap.Missing().front(), "no leader"));
  bootstrap.OnHelloResponse("a", 3, MemberAt("a", 7, 0xa));
  CHECK(AsksToJoin(bootstrap.Tick()));
  const Bootstrap::Output taken = bootstrap.OnJoinResponse("a", GrantOf(7, 99));
  REQUIRE(taken.persist.has_value());
  CHECK(taken.persist->state == State::kMember);
  CHECK(taken.persist->cluster_id == 7);
  CHECK(taken.persist->member_id == 99);
  CHECK_FALSE(taken.persist->initialized);
  CHECK_FALSE(taken.persist->record.has_value());
  CHECK(bootstrap.IsMember());
}

TEST_CASE("a stale disk asks to join as another one, and begins anew only once it is taken in") {
  Identity stale = BlankDisk(0xc);
  stale.state = State::kStale;
  stale.cluster_id = 7;
  stale.member_id = 3;
  stale.name = "c";
  stale.initialized = true;
  stale.next_uuid = MakeNodeUuid(0, 0xd);
  OnDisk bootstrap(OptionsOf("c"), stale, 1);
  // Whatever it hears, it promises and founds nothing.
  CHECK(Contains(Message(bootstrap.OnPrepareRequest(RecordOf(8)).verdict),
                 "a former member of cluster 7"));
  CHECK(StateOf(bootstrap.node_status()) == State::kStale);
  CHECK(bootstrap.node_status().node_uuid() == stale.next_uuid);
  for (uint64_t round = 1; round <= 3; ++round) {
    CHECK_FALSE(AsksToJoin(bootstrap.Tick()));
    NodeStatus blank = BlankStatus();
    blank.set_token_hash(HashToken("t"));
    for (uint64_t disk = 0xa; disk <= 0xb; ++disk) {
      blank.set_name(disk == 0xa ? "a" : "b");
      blank.set_node_uuid(MakeNodeUuid(0, disk));
      CHECK(bootstrap.OnHelloResponse(blank.name(), round, blank).requests.empty());
    }
  }
  CHECK(Contains(bootstrap.Missing().front(),
                 "may lack writes that member 3 of cluster 7 acknowledged"));
  bootstrap.OnHelloResponse("a", 3, MemberAt("a", 7, 0xa));
  CHECK(AsksToJoin(bootstrap.Tick()));
  CHECK(bootstrap.MakeJoinRequest().node_uuid() == stale.next_uuid);
  const Bootstrap::Output refused =
      bootstrap.OnJoinResponse("a", MakeStatus(absl::StatusCode::kUnavailable, "no leader"));
  CHECK_FALSE(refused.begin_anew);
  bootstrap.OnHelloResponse("a", 4, MemberAt("a", 7, 0xa));
  CHECK(AsksToJoin(bootstrap.Tick()));
  const Bootstrap::Output taken = bootstrap.OnJoinResponse("a", GrantOf(7, 99));
  CHECK(taken.begin_anew);
  CHECK_FALSE(taken.persist.has_value());
  CHECK_FALSE(bootstrap.IsMember());
}

// Without the others' data and without a marker, nothing but its own state keeps it from founding.
TEST_CASE("a stale disk founds nothing, even as the coordinator of blank disks") {
  Identity stale = BlankDisk(0xa);
  stale.state = State::kStale;
  stale.cluster_id = 7;
  stale.member_id = 3;
  stale.name = "a";
  stale.initialized = true;
  stale.next_uuid = MakeNodeUuid(0, 0xd);
  OnDisk bootstrap(OptionsOf("a"), stale, 1);
  for (uint64_t round = 1; round <= 3; ++round) {
    bootstrap.Tick();
    for (const char* name : {"b", "c"}) {
      const uint64_t disk = name[0] == 'b' ? 0xb : 0xc;
      const NodeStatus blank = OnDisk(OptionsOf(name), BlankDisk(disk), 2).node_status();
      CHECK_FALSE(bootstrap.OnHelloResponse(name, round, blank).persist.has_value());
    }
  }
  CHECK(bootstrap.identity().state == State::kStale);
}

TEST_CASE("who has met a cluster promises nothing any more") {
  OnDisk bootstrap(OptionsOf("b"), BlankDisk(0xb), 1);
  bootstrap.Tick();
  bootstrap.OnHelloResponse("c", 1, MemberAt("c", 7, 0xc));
  CHECK(Contains(Message(bootstrap.OnPrepareRequest(RecordOf(8)).verdict),
                 "has found an existing cluster"));
  CHECK(AsksToJoin(bootstrap.Tick()));
  // It still refuses after the members fall silent, because a grant may be in flight.
  for (int i = 0; i < 10; ++i) bootstrap.Tick();
  CHECK(Contains(Message(bootstrap.OnPrepareRequest(RecordOf(8)).verdict),
                 "has found an existing cluster"));
  bootstrap.OnJoinResponse("c", MakeStatus(absl::StatusCode::kDeadlineExceeded, "no answer"));
  CHECK(bootstrap.OnPrepareRequest(RecordOf(8)).verdict.ok());
  CHECK(bootstrap.identity().state == State::kPromised);
}

TEST_CASE("members of two clusters halt whoever sees both") {
  OnDisk bootstrap(OptionsOf("c"), BlankDisk(0xc), 1);
  bootstrap.Tick();
  bootstrap.OnHelloResponse("a", 1, MemberAt("a", 7, 0xa));
  bootstrap.OnHelloResponse("b", 1, MemberAt("b", 8, 0xb));
  CHECK_FALSE(AsksToJoin(bootstrap.Tick()));
  CHECK(Contains(Message(bootstrap.halt_error()), "two clusters use the same member names"));
  CHECK(StateOf(bootstrap.node_status()) == State::kHalted);
  CHECK(Contains(Message(bootstrap.OnPrepareRequest(RecordOf(9)).verdict), "has halted"));
  CHECK(bootstrap.Tick().requests.empty());
  CHECK_FALSE(bootstrap.OnJoinResponse("a", GrantOf(7, 99)).persist.has_value());
}

TEST_CASE("the last members of a cluster that was given up halt nobody") {
  OnDisk bootstrap(OptionsOf("c"), BlankDisk(0xc), 1);
  bootstrap.Tick();
  NodeStatus next = MemberAt("b", 8, 0xb);
  next.set_leader_id(0xb);
  bootstrap.OnHelloResponse("a", 1, MemberAt("a", 7, 0xa));
  bootstrap.OnHelloResponse("b", 1, next);
  const Bootstrap::Output output = bootstrap.Tick();
  CHECK(bootstrap.halt_error().ok());
  REQUIRE(AsksToJoin(output));
  CHECK(output.requests.back().to == "b");
}

TEST_CASE("all wanted slots are asked, not only those that found") {
  BootstrapOptions options = OptionsOf("a");
  options.discovery->max_initial_members = 2;
  OnDisk bootstrap(options, BlankDisk(0xa), 1);
  BootstrapOptions other = OptionsOf("b");
  other.discovery->max_initial_members = 2;
  const NodeStatus blank = OnDisk(other, BlankDisk(0xb), 2).node_status();
  for (uint64_t round = 1; round <= 5; ++round) {
    bootstrap.Tick();
    bootstrap.OnHelloResponse("b", round, blank);
  }
  // c has not responded, so it may be a member.
  CHECK(bootstrap.identity().state == State::kBlank);
  REQUIRE(bootstrap.Missing().size() == 1);
  CHECK(Contains(bootstrap.Missing().front(), "c (http://c:1): no response yet"));
}

TEST_CASE("a member on a copy of this disk halts") {
  OnDisk bootstrap(OptionsOf("c"), BlankDisk(0xa), 1);
  bootstrap.Tick();
  bootstrap.OnHelloResponse("a", 1, MemberAt("a", 7, 0xa));
  CHECK_FALSE(AsksToJoin(bootstrap.Tick()));
  CHECK(Contains(Message(bootstrap.halt_error()), "is a copy of this member's"));
}

TEST_CASE("a promise is void once the disk that asked for it is a member elsewhere") {
  OnDisk bootstrap(OptionsOf("c"), BlankDisk(0xc), 1);
  bootstrap.Tick();
  REQUIRE(bootstrap.OnPrepareRequest(RecordOf(7)).verdict.ok());
  SECTION("it is: nobody can be a member of what was promised") {
    bootstrap.OnHelloResponse("a", 1, MemberAt("a", 8, 0xa));
    CHECK(AsksToJoin(bootstrap.Tick()));
    const Bootstrap::Output taken = bootstrap.OnJoinResponse("a", GrantOf(8, 99));
    CHECK(taken.persist->cluster_id == 8);
    CHECK_FALSE(taken.persist->record.has_value());
  }
  SECTION("another disk is: a contradiction") {
    bootstrap.OnHelloResponse("b", 1, MemberAt("b", 8, 0xb));
    CHECK_FALSE(AsksToJoin(bootstrap.Tick()));
    CHECK(Contains(Message(bootstrap.halt_error()), "agreed to bootstrap cluster 7"));
  }
  SECTION("it is a member of what was promised: the news that was missed") {
    const Bootstrap::Output output = bootstrap.OnHelloResponse("a", 1, MemberAt("a", 7, 0xa));
    CHECK(output.persist->cluster_id == 7);
    CHECK(bootstrap.IsMember());
  }
}

TEST_CASE("a crash between the grant and the first files asks again, and wants the same again") {
  Identity granted = BlankDisk(0xc);
  granted.state = State::kMember;
  granted.cluster_id = 7;
  granted.member_id = 99;
  granted.name = "c";
  OnDisk bootstrap(OptionsOf("c"), granted, 1);
  CHECK_FALSE(bootstrap.IsMember());
  bootstrap.Tick();
  SECTION("the same") {
    bootstrap.OnHelloResponse("a", 1, MemberAt("a", 7, 0xa));
    CHECK(AsksToJoin(bootstrap.Tick()));
    bootstrap.OnJoinResponse("a", GrantOf(7, 99));
    CHECK(bootstrap.IsMember());
  }
  SECTION("another id") {
    bootstrap.OnHelloResponse("a", 1, MemberAt("a", 7, 0xa));
    CHECK(AsksToJoin(bootstrap.Tick()));
    bootstrap.OnJoinResponse("a", GrantOf(7, 98));
    CHECK(Contains(Message(bootstrap.halt_error()), "joined as member 63 of cluster 7"));
  }
  SECTION("another cluster") {
    bootstrap.OnHelloResponse("a", 1, MemberAt("a", 8, 0xa));
    CHECK_FALSE(AsksToJoin(bootstrap.Tick()));
    CHECK(Contains(Message(bootstrap.halt_error()), "joined cluster 7"));
  }
}

TEST_CASE("slots are named by their number and nothing else") {
  CHECK(PodOrdinal("kvd", "kvd-0") == 0);
  CHECK(PodOrdinal("kvd", "kvd-12") == 12);
  for (const char* name : {"kvd", "kvd-", "kvd-01", "kvd-1x", "kvd--1", "other-1", "kvd-1-2"}) {
    INFO(name);
    CHECK_FALSE(PodOrdinal("kvd", name).has_value());
  }
}

BootstrapMarker MarkerOf(BootstrapMarker::Phase phase, uint64_t cluster_id) {
  return {.phase = phase, .cluster_id = cluster_id, .version = "5"};
}

TEST_CASE("nobody serves before the marker says formed, and only the leader makes it say so") {
  BootstrapMarkerProtocol forming(7, false);
  CHECK(forming.Tick(false).read);
  CHECK_FALSE(
      forming.OnMarkerRead(MarkerOf(BootstrapMarker::Phase::kForming, 7)).write.has_value());
  CHECK_FALSE(forming.formed());
  CHECK(forming.Tick(true).read);
  CHECK_FALSE(forming.Tick(true).read);  // Only one read is outstanding at a time.
  const BootstrapMarkerProtocol::Output output =
      forming.OnMarkerRead(MarkerOf(BootstrapMarker::Phase::kForming, 7));
  REQUIRE(output.write.has_value());
  CHECK(*output.write == MarkerOf(BootstrapMarker::Phase::kFormed, 7));
  CHECK_FALSE(forming.OnMarkerWritten(absl::AbortedError("changed")).formed);
  CHECK(Contains(forming.Waits(), "cannot write the bootstrap marker"));
  CHECK(forming.Tick(false).read);
  CHECK(forming.OnMarkerRead(MarkerOf(BootstrapMarker::Phase::kFormed, 7)).formed);
  CHECK(forming.Waits() == "");
}

TEST_CASE("a foreign marker halts who never served, and only warns who did") {
  for (const BootstrapMarker::Phase phase :
       {BootstrapMarker::Phase::kForming, BootstrapMarker::Phase::kFormed}) {
    BootstrapMarkerProtocol young(7, false);
    young.Tick(true);
    const BootstrapMarkerProtocol::Output output = young.OnMarkerRead(MarkerOf(phase, 8));
    CHECK(Contains(Message(output.halt), "marker names cluster 8"));
    CHECK_FALSE(output.write.has_value());
    BootstrapMarkerProtocol old(7, true);
    CHECK(old.Tick(true).read);
    const BootstrapMarkerProtocol::Output warned = old.OnMarkerRead(MarkerOf(phase, 8));
    CHECK(warned.halt.ok());
    CHECK(Contains(warned.warning, "marker names cluster 8"));
    CHECK_FALSE(warned.write.has_value());
  }
}

TEST_CASE("only a cluster whose disks are all lost is forgotten") {
  BootstrapOptions options = OptionsOf("a");
  options.discovery->has_marker = true;
  OnDisk bootstrap(options, BlankDisk(0xa), 1);
  bootstrap.Tick();
  bootstrap.OnMarkerRead(MarkerOf(BootstrapMarker::Phase::kFormed, 7));
  // Nobody knows what b and c hold.
  const Bootstrap::Output refused = bootstrap.OnForgetRequest(7);
  CHECK(Contains(Message(refused.verdict), "cluster 7 may still have data"));
  CHECK_FALSE(refused.write_marker.has_value());
  for (uint64_t round = 1; round <= 3; ++round) {
    for (const char* name : {"b", "c"}) {
      BootstrapOptions other = OptionsOf(name);
      other.discovery->has_marker = true;
      bootstrap.OnHelloResponse(
          name, round, OnDisk(other, BlankDisk(name[0] == 'b' ? 0xb : 0xc), 2).node_status());
    }
    bootstrap.Tick();
  }
  CHECK(Contains(Message(bootstrap.OnForgetRequest(8).verdict), "the lost cluster is 7, not 8"));
  const Bootstrap::Output forgotten = bootstrap.OnForgetRequest(7);
  CHECK(forgotten.verdict.ok());
  REQUIRE(forgotten.write_marker.has_value());
  CHECK(forgotten.write_marker->phase == BootstrapMarker::Phase::kNone);
  CHECK(forgotten.write_marker->Supersedes(7));
}

TEST_CASE("the marker goes from a lost cluster to the one in its place, once") {
  // Clusters 8 and 9 both replace cluster 7, and both find its marker.
  BootstrapMarkerProtocol eight(8, false, 7);
  BootstrapMarkerProtocol nine(9, false, 7);
  const BootstrapMarker lost = MarkerOf(BootstrapMarker::Phase::kFormed, 7);
  eight.Tick(true);
  const BootstrapMarkerProtocol::Output taken = eight.OnMarkerRead(lost);
  REQUIRE(taken.write.has_value());
  CHECK(taken.write->cluster_id == 8);
  CHECK(taken.write->superseded == std::vector<uint64_t>{7});
  nine.Tick(true);
  CHECK(nine.OnMarkerRead(*taken.write).superseded_by == 8);
  // Members of cluster 7 that come back must stop. Members of an unrelated cluster must not.
  BootstrapMarkerProtocol seven(7, true);
  CHECK(seven.Tick(false).read);
  CHECK(seven.OnMarkerRead(*taken.write).superseded_by == 8);
  BootstrapMarkerProtocol other(6, true);
  other.Tick(false);
  CHECK(other.OnMarkerRead(*taken.write).superseded_by == 0);
}

TEST_CASE("the leader puts a deleted marker back") {
  BootstrapMarkerProtocol forming(7, true);
  CHECK(forming.Tick(false).read);
  CHECK_FALSE(forming.OnMarkerRead(MarkerOf(BootstrapMarker::Phase::kNone, 0)).write.has_value());
  BootstrapMarkerProtocol::Output output;
  for (int i = 0; i < 100 && !output.read; ++i) output = forming.Tick(true);
  REQUIRE(output.read);
  output = forming.OnMarkerRead(MarkerOf(BootstrapMarker::Phase::kNone, 0));
  REQUIRE(output.write.has_value());
  CHECK(*output.write == MarkerOf(BootstrapMarker::Phase::kFormed, 7));
}

}  // namespace
}  // namespace kv::cluster
