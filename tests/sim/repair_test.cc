// Damage that the random runs of repair_run.h leave out: of a majority, of the only log that can be
// elected, without a checksum, and again and again.
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include "tests/sim/backup_checker.h"
#include "tests/sim/story.h"

namespace kv::sim {
namespace {

kvd::v1::DiskHealth DiskHealthOf(const Host& host) {
  return host.process->node->membership_status().disk;
}

void AwaitFinding(Story& story, const Host& host) {
  story.cluster().Await(
      "a finding", [&] { return !DiskHealthOf(host).next_step().empty(); }, 60 * kSecond);
}

void AwaitRepair(Story& story, Host& host) {
  const auto repaired = [&] {
    return host.serving() && !host.disk->HasRottenDatabase() && DiskHealthOf(host).damage().empty();
  };
  story.cluster().Await("a repair", repaired, 120 * kSecond);
  story.AwaitCaughtUp(host);
}

void Corruption(Host& host, bool log, Rot rot) {
  host.corrupt = true;
  host.disk->RotDatabase(log, rot);
}

void Reboot(Story& story, Host& host) {
  story.cluster().LosePower(host);
  story.cluster().Start(host);
}

TEST_CASE("a member without its state leads if only its log can be elected") {
  Story story(3);
  Host& lost = story.Leader();
  Host& corrupt = story.Follower(0);
  Host& behind = story.Follower(1);
  story.cluster().Crash(behind);
  REQUIRE(Story::IsDone(story.Put(lost, "k", "v")));
  story.cluster().Crash(lost);
  Corruption(corrupt, /*log=*/false, Rot::kManifest);
  Reboot(story, corrupt);
  story.cluster().Start(behind);
  AwaitRepair(story, corrupt);
  CHECK(story.Get(corrupt, "k") == "v");
  CHECK(story.Get(behind, "k") == "v");
}

TEST_CASE("one sound state repairs two damaged ones") {
  Story story(3);
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  const std::vector<Host*> corrupt = {&story.Leader(), &story.Follower()};
  for (Host* host : corrupt) Corruption(*host, /*log=*/false, Rot::kMissing);
  for (Host* host : corrupt) AwaitRepair(story, *host);
  for (Host* host : corrupt) CHECK(story.Get(*host, "k") == "v");
}

TEST_CASE("if all states are damaged, the members keep them and go on") {
  Story story(3);
  for (Host& host : story.cluster().hosts()) Corruption(host, /*log=*/false, Rot::kMissing);
  story.RunFor(30 * kSecond);
  const Term term = story.Leader().core().term();
  story.RunFor(60 * kSecond);
  for (Host& host : story.cluster().hosts()) {
    CHECK(host.disk->HasRottenDatabase());
    CHECK(host.core().term() == term);
    CHECK(DiskHealthOf(host).next_step().starts_with("No other member has a healthy copy"));
    CHECK(Story::IsDone(story.Put(host, "k", "v")));
  }
  story.CheckHistory();
}

TEST_CASE("a sound learner repairs the only voter after its promotion") {
  Story story(1);
  Host& voter = story.Leader();
  Host& learner = story.Join(raft::TargetRole::kLearner);
  Corruption(voter, /*log=*/false, Rot::kMissing);
  story.cluster().Await(
      "advice", [&] { return DiskHealthOf(voter).needs_operator(); }, 60 * kSecond);
  CHECK(DiskHealthOf(voter).next_step().find(fmt::format("member promote {:x}", learner.id)) !=
        std::string::npos);
  story.Change(voter, {{.id = learner.id, .role = raft::TargetRole::kVoter, .record = {}}});
  AwaitRepair(story, voter);
}

TEST_CASE("members with damaged logs do not give up the quorum") {
  Story story(3, GENERATE(1U, 2U, 3U));
  const std::vector<Host*> corrupt = {&story.Follower(0), &story.Follower(1)};
  for (Host* host : corrupt) Corruption(*host, /*log=*/true, Rot::kMissing);
  story.RunFor(60 * kSecond);
  CHECK(Story::IsDone(story.Put(story.Leader(), "k", "v")));
}

bool KeepsItsFiles(const Host& host, MemberId id) {
  return host.id == id && DiskHealthOf(host).last_repair_time() == 0 &&
         !FileExists(host.disk->env(), "/data/damaged").value();
}

// Returns a follower that would rejoin by itself, and that notices errors in all of its files.
Host& ScrubbingFollower(Story& story) {
  story.cluster().configure = [](const Host&, NodeConfig& config) {
    config.repair.scrub_interval = absl::Seconds(2);
    config.member.now = [] { return TimeOfDay(0); };
  };
  Host& host = story.Follower();
  Reboot(story, host);
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.AwaitCaughtUp(host);
  return host;
}

TEST_CASE("a member keeps its ID and its files during an outage of its disk") {
  const bool restarts = GENERATE(false, true);
  const bool flaps = GENERATE(false, true);
  CAPTURE(restarts, flaps);
  Story story(3, 7, [](ClusterOptions& options) { options.join = true; });
  Host& host = ScrubbingFollower(story);
  const MemberId id = host.id;
  host.disk->SetPassingErrors({.permille = 1000});
  AwaitFinding(story, host);
  // With `flaps`, new files work most of the time, but never for 30 seconds in a row.
  for (int round = 0; round < 5; ++round) {
    host.disk->SetPassingErrors({.permille = 1000, .files = !flaps});
    if (restarts && round == 0) Reboot(story, host);
    story.RunFor(20 * kSecond);
    host.disk->SetPassingErrors({.permille = 1000});
    story.RunFor(5 * kSecond);
  }
  if (!restarts) CHECK(DiskHealthOf(host).next_step().find("outage") != std::string::npos);
  host.disk->SetPassingErrors({});
  AwaitRepair(story, host);
  CHECK(KeepsItsFiles(host, id));
  CHECK(story.Get(host, "k") == "v");
}

TEST_CASE("a member recovers from an I/O error that recurs just as its finding is withdrawn") {
  Story story(3);
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.AwaitAllCaughtUp();
  Host& host = story.Follower();
  const auto is_healthy = [&] { return host.machine().health() == raft::Health::kHealthy; };
  for (int round = 0; round < 2; ++round) {
    story.cluster().Await("the withdrawal", is_healthy, 60 * kSecond);
    host.disk->FailStateRead();
    REQUIRE_FALSE(is_healthy());
  }
  AwaitRepair(story, host);
  CHECK(story.Get(host, "k") == "v");
}

TEST_CASE("a log that stays unreadable on a working disk is replaced") {
  const bool restarts = GENERATE(false, true);
  CAPTURE(restarts);
  Story story(3, 7, [](ClusterOptions& options) { options.join = true; });
  Host& host = ScrubbingFollower(story);
  host.corrupt = host.rotten = true;
  host.disk->SetPassingErrors({.permille = 1000, .state = false, .files = false});
  if (restarts) Reboot(story, host);
  const auto is_replaced = [&] { return FileExists(host.disk->env(), "/data/damaged").value(); };
  story.RunFor(25 * kSecond);
  CHECK_FALSE(is_replaced());
  story.cluster().Await("the repair to begin", is_replaced, 120 * kSecond);
}

TEST_CASE("a single member writes its lost identity again") {
  Story story(1);
  Host& host = story.Leader();
  REQUIRE(Story::IsDone(story.Put(host, "k", "v")));
  host.corrupt = true;
  host.disk->RotFile("/data/identity");
  AwaitFinding(story, host);
  AwaitRepair(story, host);
  Reboot(story, host);
  CHECK(story.Get(story.Leader(), "k") == "v");
}

TEST_CASE("a member stays out at the third repair in a day, also after a restart") {
  Story story(3);
  absl::Time now = TimeOfDay(0);
  story.cluster().configure = [&now](const Host&, NodeConfig& config) {
    config.member.now = [&now] { return now; };
  };
  Host& host = story.Follower();
  Reboot(story, host);
  story.AwaitCaughtUp(host);
  for (const int hours : {0, 13, 13}) {
    now += absl::Hours(hours);
    Corruption(host, /*log=*/false, Rot::kMissing);
    AwaitRepair(story, host);
  }
  Corruption(host, /*log=*/false, Rot::kMissing);
  AwaitFinding(story, host);
  now += absl::Hours(48);
  Reboot(story, host);
  story.RunFor(60 * kSecond);
  CHECK(DiskHealthOf(host).next_step().find("the hardware is suspect") != std::string::npos);
  CHECK(DiskHealthOf(host).next_step().find("delete /data/repairs") != std::string::npos);
  REQUIRE(RemoveFile(host.disk->env(), "/data/repairs").ok());
  Reboot(story, host);
  AwaitRepair(story, host);
}

TEST_CASE("a member whose keys differ is repaired, unless no majority contradicts it") {
  const bool leads = GENERATE(false, true);
  const bool has_majority = GENERATE(false, true);
  Story story(3, 7, [](ClusterOptions& options) { options.state_check_interval = 2 * kSecond; });
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", "v")));
  story.AwaitAllCaughtUp();
  Host& rotten = leads ? story.Leader() : story.Follower();
  if (!has_majority) story.cluster().Crash(story.Follower(1));
  rotten.corrupt = has_majority;
  REQUIRE(rotten.disk->RotKey("k"));
  if (!has_majority) {
    story.RunFor(100 * kSecond);
    CHECK(story.Put(story.Leader(), "k", "w").answer.refusal == Refusal::kCorrupt);
    return;
  }
  AwaitFinding(story, rotten);
  CHECK_FALSE(Story::IsDone(
      story.Outcome(story.Ask(rotten, {.kind = Kind::kRange, .key = "k", .serializable = true}))));
  Reboot(story, rotten);  // No file shows this damage, so the disk must remember it.
  story.cluster().Await("its start", [&] { return rotten.serving(); }, 5 * kSecond);
  AwaitRepair(story, rotten);
  CHECK(story.Get(rotten, "k") == "v");
  CHECK(story.Leader().store().maintenance()->alarms().empty());
}

TEST_CASE("a member whose keys differ serves nothing after it loses the file of repairs") {
  Story story(3, 7, [](ClusterOptions& options) { options.state_check_interval = 2 * kSecond; });
  story.cluster().configure = [](const Host&, NodeConfig& config) {
    config.member.now = [] { return TimeOfDay(0); };
  };
  Host& rotten = story.Follower();
  Reboot(story, rotten);
  rotten.corrupt = true;
  for (int finding = 1; finding <= 3; ++finding) {
    REQUIRE(Story::IsDone(story.Put(story.Leader(), "k", std::to_string(finding))));
    story.AwaitAllCaughtUp();
    REQUIRE(rotten.disk->RotKey("k"));
    AwaitFinding(story, rotten);
    if (finding < 3) AwaitRepair(story, rotten);
  }
  if (GENERATE(false, true)) {  // As after an upgrade from 0.3.0, which has no such file.
    REQUIRE(RemoveFile(rotten.disk->env(), "/data/diverged").ok());
    Reboot(story, rotten);
    story.cluster().Await("its start", [&] { return rotten.serving(); }, 5 * kSecond);
  }
  const auto advises = [&] {
    return DiskHealthOf(rotten).next_step().find("delete /data/repairs") != std::string::npos;
  };
  story.cluster().Await("the advice", advises, 60 * kSecond);
  story.cluster().Crash(rotten);
  REQUIRE(RemoveFile(rotten.disk->env(), "/data/repairs").ok());
  story.cluster().Start(rotten);
  story.cluster().Await("its start", [&] { return rotten.serving(); }, 5 * kSecond);
  CHECK_FALSE(rotten.store().IsTrusted());
  AwaitRepair(story, rotten);
  CHECK(story.Get(rotten, "k") == "3");
  CHECK_FALSE(FileExists(rotten.disk->env(), "/data/diverged").value());
}

TEST_CASE("the file of repairs stores the types of findings, and reads format 1") {
  test::FaultDisk disk(test::DiskImage(), test::FaultDisk::Trace::kNone);
  REQUIRE(CreateDirectory(disk.env(), "/data").ok());
  const std::string path = "/data/repairs";
  Record old{.kind = "kvd repairs"};
  PutBytes(old.body, "it has no valid value for change 0");
  PutBytes(old.body, "While pread: Input/output error");
  old.body.append(2 + 2 * sizeof(uint64_t), '\0');
  REQUIRE(WriteRecord(disk.env(), path, old).ok());
  repair::RepairRecord history = repair::RepairRecord::Read(disk.env(), path).value();
  CHECK(history.state_corruption.type == DiskErrorType::kBadValue);
  CHECK(history.log_corruption.type == DiskErrorType::kTransient);

  history.log_corruption.type = DiskErrorType::kCorrupt;
  REQUIRE(history.Write(disk.env(), path).ok());
  CHECK(repair::RepairRecord::Read(disk.env(), path).value() == history);
  const Record written = ReadRecord(disk.env(), path, old.kind).value().value();
  CHECK(written.minimum_reader == old.minimum_reader);
  CHECK(written.body.starts_with(old.body));
}

}  // namespace
}  // namespace kv::sim
