#include "server/ops/monitor/diagnosis.h"

#include <catch2/catch_test_macros.hpp>
#include <string>
#include <vector>

#include "server/replica/forward.h"

namespace kv::api {
namespace {

using kvd::v1::MemberStatus;

TEST_CASE("the advice for a slow processor names the CPU limit only if it throttles") {
  for (const double throttled : {0.0, 0.8}) {
    kvd::v1::ClusterStatusResponse cluster;
    MemberStatus& member = *cluster.add_members();
    member.set_id(1);
    member.set_leader_id(1);
    member.mutable_vitals()->set_slow_cause("processor");
    member.mutable_vitals()->set_processor_throttled(throttled);
    Diagnose({.voters = {1}}, cluster);
    REQUIRE(cluster.problems_size() == 1);
    CHECK(cluster.problems(0).next_step().starts_with("Raise or remove") == (throttled > 0));
  }
}

TEST_CASE("the diagnosis advises removing a silent member only if Raft doesn't hear it either") {
  const auto advises_removal = [](MemberId leader, MemberId active_follower) {
    kvd::v1::ClusterStatusResponse cluster;
    for (const MemberId id : {1U, 2U, 3U}) {
      MemberStatus& member = *cluster.add_members();
      member.set_id(id);
      member.set_voter(true);
      if (id != 3) member.set_leader_id(leader);
    }
    cluster.mutable_members(0)->add_active_follower_ids(active_follower);
    cluster.mutable_members(2)->set_role(MemberStatus::DOWN);
    Diagnose({.voters = {1, 2, 3}}, cluster);
    REQUIRE(cluster.problems_size() == 1);
    return cluster.problems(0).next_step().find("member remove") != std::string::npos;
  };
  CHECK(advises_removal(1, 2));
  CHECK_FALSE(advises_removal(1, 3));
  CHECK_FALSE(advises_removal(3, 2));
}

TEST_CASE("the diagnosis names each problem, the critical ones first") {
  raft::Members members{.voters = {1, 2, 3}, .learners = {4}};
  kvd::v1::ClusterStatusResponse cluster;
  for (const MemberId id : members.All()) {
    MemberStatus& member = *cluster.add_members();
    member.set_id(id);
    member.set_name("m" + std::to_string(id));
    member.set_voter(id != 4);
    member.set_leader_id(1);
    member.set_commit_index(50'000);
    member.set_applied_index(49'000);
    member.set_data_bytes_max(100);
    member.add_certificates()->set_seconds_left(3'000'000);
  }
  const auto member = [&cluster](int id) { return cluster.mutable_members(id - 1); };
  std::vector<std::string> expected;
  int spare = 1;
  SECTION("healthy") {}
  SECTION("a learner does not count for the quorum") {
    member(4)->set_role(MemberStatus::DOWN);
    expected = {"member m4 is down"};
  }
  SECTION("a joint configuration needs both majorities") {
    members = {.voters = {1, 2, 3}, .outgoing = {1, 4}};
    spare = 0;
  }
  SECTION("separate backups beside a shared backup and another timeline") {
    member(1)->mutable_backup()->set_restorable_revision(9);
    for (const int id : {2, 3, 4}) {
      member(id)->mutable_backup()->set_uploads_alone(true);
      member(id)->mutable_backup()->set_url("file:///b");
      member(id)->mutable_backup()->set_timeline(id == 4 ? 8U : 7U);
    }
    expected = {"members upload separate backups: m2 to file:///b, m3 to file:///b"};
  }
  SECTION("different voter limits, and a member that has published none") {
    for (const MemberId id : members.voters) {
      MemberRecord record;
      record.limit = id == 2 ? VoterLimit{7, false} : VoterLimit{3, true};
      members.records[id] = Encode(record);
    }
    expected = {
        "the members disagree on the voter limit: --max-voters=3 --standby-learners on m1, m3; "
        "--max-voters=7 on m2"};
  }
  SECTION("no leader") {
    for (int id = 1; id <= 4; ++id) member(id)->set_leader_id(0);
    expected = {"no leader, so writes wait or fail"};
  }
  SECTION("one member is cut off from the leader") {
    member(2)->set_leader_id(0);
    expected = {"member m2 has no leader, so its clients cannot write"};
  }
  SECTION("one member is refused for its old release") {
    member(2)->set_leader_id(0);
    member(2)->set_machine_version(3);
    expected = {"member m2 runs a release that is too old for the others"};
  }
  SECTION("only the alarms of the newest state count") {
    member(1)->add_alarms()->set_type("NOSPACE");
    member(2)->set_applied_index(50'000);
    member(2)->add_alarms()->set_type("CORRUPT");
    member(2)->mutable_alarms(0)->set_member_id(3);
    expected = {"alarm CORRUPT on m3: the members' data differs, so writes fail"};
  }
  SECTION("the disk limit is critical although it raises no alarm") {
    member(1)->set_data_bytes(85);
    member(2)->set_data_bytes(99);
    expected = {
        "member m2 has used 99% of its storage limit, so writes that add data fail or soon will",
        "member m1 has used 85% of its storage limit"};
  }
  SECTION("problems of single members") {
    member(1)->set_data_bytes(85);
    member(2)->set_applied_index(1000);
    member(3)->mutable_certificates(0)->set_port("peer");
    member(3)->mutable_certificates(0)->set_seconds_left(4000);
    member(4)->set_disk_used_bytes(1);
    expected = {"the disk of member m4 is low on space: 0 MiB used by kvd, 0 MiB free",
                "member m1 has used 85% of its storage limit",
                "member m2 is 49000 log entries behind",
                "the peer certificate of member m3 expires in less than 2 h"};
  }
  Diagnose(members, cluster);
  std::vector<std::string> summaries;
  for (const kvd::v1::Problem& problem : cluster.problems()) summaries.push_back(problem.summary());
  CHECK(summaries == expected);
  CHECK(cluster.spare_voters() == spare);
}

TEST_CASE("a rollback is promised only while the machine version cannot have risen") {
  constexpr uint32_t kDown = 0;
  const auto diagnose = [](const std::vector<uint32_t>& releases, bool confirmed,
                           uint32_t cluster_version = 1) {
    kvd::v1::ClusterStatusResponse cluster;
    for (const uint32_t version : releases) {
      MemberStatus& member = *cluster.add_members();
      member.set_name("m" + std::to_string(cluster.members_size()));
      member.set_role(version == kDown ? MemberStatus::DOWN : MemberStatus::FOLLOWER);
      member.set_machine_version(version);
    }
    const std::string text =
        DiagnoseUpgrade(cluster, cluster_version, confirmed).ShortDebugString();
    return text.substr(text.find("machine_version"));  // Newer releases of protobuf add a prefix.
  };
  CHECK(diagnose({1, 1, kDown}, true) == "machine_version: 1");
  const std::string begun = "machine_version: 1 in_progress: true";
  CHECK(diagnose({2, 2, 1}, true) == begun + R"( waits_for: "m3" rollback_possible: true)");
  CHECK(diagnose({2, 2, 1}, false) == begun + R"( waits_for: "m3")");
  CHECK(diagnose({2, 2, kDown}, true) == begun + R"( waits_for: "m3")");
  CHECK(diagnose({2, 2, 2}, true) == begun);
  CHECK(diagnose({5, 5, 3}, true, 4) == R"(machine_version: 4 in_progress: true waits_for: "m3")");
}

TEST_CASE("the diagnosis of the backup trusts the member that knows the most") {
  const raft::Members members{.voters = {1, 2, 3}};
  kvd::v1::ClusterStatusResponse cluster;
  for (const MemberId id : members.All()) {
    MemberStatus& member = *cluster.add_members();
    member.set_id(id);
    member.set_name("m" + std::to_string(id));
    member.set_voter(true);
    member.set_leader_id(1);
    member.set_data_bytes_max(100);
    member.mutable_backup()->set_lag_seconds(1000);
  }
  kvd::v1::ContinuousBackup& best = *cluster.mutable_members(1)->mutable_backup();
  best.set_restorable_revision(7);
  best.set_restorable_time(1);
  best.set_interval_seconds(10);
  best.set_lag_seconds(60);
  std::vector<std::string> expected;
  SECTION("healthy") {}
  SECTION("behind") {
    best.set_lag_seconds(61);
    expected = {"the backup is missing the writes of the last 1m1s"};
  }
  SECTION("no base yet") {
    best.set_lag_seconds(61);
    best.set_restorable_time(0);
    expected = {"the backup has no state that is known to be restorable"};
  }
  SECTION("a member without the flag, and two with the same error") {
    for (MemberStatus& each : *cluster.mutable_members()) each.mutable_backup()->set_error("full");
    cluster.mutable_members(0)->clear_backup();
    expected = {"member m1 cannot continue the backup", "backup on m2, m3: full"};
  }
  Diagnose(members, cluster);
  std::vector<std::string> summaries;
  for (const kvd::v1::Problem& problem : cluster.problems()) summaries.push_back(problem.summary());
  CHECK(summaries == expected);
  CHECK(cluster.backup().restorable_revision() == 7);
}

}  // namespace
}  // namespace kv::api
