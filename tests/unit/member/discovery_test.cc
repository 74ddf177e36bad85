// Nodes under discovery: several in one thread and virtual time, each with a simulated disk.
#include <fmt/format.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "server/member/cluster/hello.h"
#include "server/member/node.h"
#include "server/ops/backup/node_backup.h"
#include "storage/disk/files.h"
#include "tests/support/fault_disk.h"
#include "tests/unit/member/cluster/messages.h"
#include "tests/unit/member/fake_platform.h"
#include "tests/unit/member/hub_network.h"
#include "tests/unit/member/recording_hooks.h"

namespace kv::test {
namespace {

using cluster::BootstrapMarker;
using cluster::State;

constexpr std::string_view kDataDir = "/data";
const std::string kIdentity = "/data/identity";

std::vector<std::string> UrlsOf(const std::string& name) { return {"http://" + name + ":2380"}; }

class Slots {
 public:
  struct Process : RecordingHooks {
    std::unique_ptr<HubNetwork> network;
    std::optional<absl::Status> started;
    std::unique_ptr<Node> node;

    bool serves() const { return started && started->ok(); }
  };

  FakeDesired desired{3};
  FakeMarker marker;
  std::string restore_from;
  bool single_voter = false;  // The other members are standbys.

  ~Slots() {
    for (auto& [name, process] : processes_) process.node.reset();
  }

  // The disk outlives its processes.
  FaultDisk& disk(const std::string& name) {
    std::unique_ptr<FaultDisk>& disk = disks_[name];
    if (!disk) disk = std::make_unique<FaultDisk>(DiskImage(), FaultDisk::Trace::kNone);
    return *disk;
  }
  void PutBack(const std::string& name, DiskImage image) {
    disks_[name] = std::make_unique<FaultDisk>(std::move(image), FaultDisk::Trace::kNone);
  }
  void SwapDisks(const std::string& one, const std::string& other) {
    std::swap(disks_[one], disks_[other]);
  }

  void Start(const std::string& name, uint64_t force = 0) {
    Process& process = processes_[name];
    process = Process();
    NodeConfig config;
    config.member.name = name;
    config.storage.data_dir = kDataDir;
    config.member.discovery.emplace();
    config.member.discovery->pod_prefix = "kvd";
    config.member.discovery->pod_urls = UrlsOf;
    config.member.desired = &desired;
    config.member.marker = &marker;
    config.force.cluster_id = force;
    config.restore.from = restore_from;
    config.restore.options = {.bump = kRevisionBump, .mark_compacted = true};
    backup::AddToNode({}, config);
    if (!restore_from.empty()) config.member.discovery->max_initial_members = 1;
    if (single_voter) {
      config.membership.reconciler.max_voters = 1;
      config.membership.reconciler.standby_learners = true;
      config.member.discovery->limit = config.membership.reconciler.limit();
    }
    config.bootstrap.token = "token";
    config.member.peer_urls = UrlsOf(name);
    config.member.client_urls = {"http://" + name + ":2379"};
    config.member.version = "test";
    config.storage.memtable_bytes = size_t{64} << 10;
    config.storage.block_cache_bytes = size_t{1} << 20;
    config.storage.record_cache_bytes = size_t{64} << 10;
    process.network = std::make_unique<HubNetwork>(&hub_, UrlsOf(name).front());
    process.node = std::make_unique<Node>(runtime_, *process.network, disk(name).env(), process,
                                          std::move(config));
    process.node->Start([&process](absl::Status status) { process.started = std::move(status); });
  }
  void StartAll() {
    for (const char* name : {"kvd-0", "kvd-1", "kvd-2"}) Start(name);
  }
  void Crash(const std::string& name) {
    processes_.at(name).node.reset();
    processes_.erase(name);
  }
  void AwaitAllServe() {
    for (const auto& [name, process] : processes_) {
      INFO(name);
      REQUIRE(runtime_.RunUntil([&process] { return process.serves(); }, absl::Seconds(60)));
    }
  }
  // Runs until the process reports a wait that contains `what`.
  bool AwaitWaits(const std::string& name, std::string_view what) {
    return runtime_.RunUntil([&] { return Waits(name).find(what) != std::string::npos; },
                             absl::Seconds(60));
  }
  std::string Waits(const std::string& name) {
    std::string text;
    for (const std::string& wait : processes_.at(name).node->membership_status().waits)
      text += wait + "\n";
    return text;
  }
  State StateOf(const std::string& name) {
    return processes_.at(name).node->membership_status().state;
  }
  cluster::Identity IdentityOf(const std::string& name) {
    return cluster::ReadIdentity(disk(name).env(), kIdentity).value().value();
  }
  // Returns the process's response to a Hello.
  absl::StatusOr<cluster::NodeStatus> Hello(const std::string& name) {
    cluster::NodeStatus self = cluster::BlankStatus();
    self.set_name("asker");
    HubNetwork asker(&hub_, "http://asker:2380");
    std::optional<absl::StatusOr<cluster::NodeStatus>> answer;
    asker.Call(UrlsOf(name).front(), cluster::kHelloCall, cluster::EncodeHello(self, name),
               absl::Seconds(2), [&answer](absl::StatusOr<std::string> bytes) {
                 answer = bytes.ok() ? cluster::DecodeHelloResponse(*bytes) : bytes.status();
               });
    REQUIRE(runtime_.RunUntil([&answer] { return answer.has_value(); }));
    return *answer;
  }
  // Sends an operator's request. Returns the error, or an empty string.
  std::string Forget(const std::string& name, uint64_t cluster_id) {
    std::optional<absl::Status> answer;
    processes_.at(name).node->ForgetCluster(
        cluster_id, [&answer](absl::Status status) { answer = std::move(status); });
    REQUIRE(runtime_.RunUntil([&answer] { return answer.has_value(); }));
    return answer->ok() ? "" : Describe(*answer);
  }
  Process& process(const std::string& name) { return processes_.at(name); }
  FakeRuntime& runtime() { return runtime_; }

 private:
  FakeRuntime runtime_;
  Hub hub_{&runtime_};
  std::map<std::string, std::unique_ptr<FaultDisk>> disks_;
  std::map<std::string, Process> processes_;
};

TEST_CASE("the wanted slots found a cluster, and the marker says so before anybody serves") {
  Slots slots;
  slots.StartAll();
  REQUIRE(slots.runtime().RunUntil([&] {
    // Nobody serves while the marker does not say formed.
    const bool formed = slots.marker.marker().phase == BootstrapMarker::Phase::kFormed;
    for (const char* name : {"kvd-0", "kvd-1", "kvd-2"}) {
      if (!formed && slots.process(name).serves()) FAIL(name << " serves already");
    }
    return formed;
  }));
  slots.AwaitAllServe();
  const uint64_t cluster_id = slots.IdentityOf("kvd-0").cluster_id;
  CHECK(slots.marker.marker().cluster_id == cluster_id);
  for (const char* name : {"kvd-0", "kvd-1", "kvd-2"}) {
    CHECK(slots.IdentityOf(name).cluster_id == cluster_id);
    CHECK(slots.IdentityOf(name).formed);
    CHECK(slots.StateOf(name) == State::kMember);
    CHECK(slots.Waits(name) == "");
  }

  // A formed cluster no longer needs the platform.
  slots.marker.down = true;
  slots.desired.Set(0);
  for (const char* name : {"kvd-0", "kvd-1", "kvd-2"}) slots.Crash(name);
  slots.StartAll();
  slots.AwaitAllServe();
  CHECK(slots.IdentityOf("kvd-1").cluster_id == cluster_id);
}

TEST_CASE("who is waited for, and why, is said where people look") {
  Slots slots;
  slots.marker.down = true;
  slots.Start("kvd-0");
  slots.Start("kvd-1");
  CHECK(slots.AwaitWaits("kvd-0", "kvd-2 (http://kvd-2:2380): connection refused"));
  CHECK(slots.AwaitWaits("kvd-0",
                         "cannot read the bootstrap marker: the API server does not answer"));
  const auto said = [&] {
    for (const std::string& line : slots.process("kvd-1").lines) {
      if (line.starts_with("not a member yet; waiting for: ") &&
          line.find("kvd-2 (http://kvd-2:2380)") != std::string::npos) {
        return true;
      }
    }
    return false;
  };
  CHECK(slots.runtime().RunUntil(said, absl::Seconds(30)));
  slots.Start("kvd-2");
  slots.runtime().RunFor(absl::Seconds(30));
  CHECK(slots.StateOf("kvd-2") == State::kBlank);
  CHECK(slots.marker.marker().phase == BootstrapMarker::Phase::kNone);
  slots.marker.down = false;
  slots.AwaitAllServe();
}

TEST_CASE("a volume under another slot's name halts, and the process stays to say so") {
  Slots slots;
  slots.StartAll();
  slots.AwaitAllServe();
  for (const char* name : {"kvd-0", "kvd-1", "kvd-2"}) slots.Crash(name);
  slots.SwapDisks("kvd-1", "kvd-2");
  slots.StartAll();
  REQUIRE(
      slots.AwaitWaits("kvd-1", "contains the data of \"kvd-2\", but this member is \"kvd-1\""));
  CHECK(slots.StateOf("kvd-1") == State::kHalted);
  CHECK(slots.Hello("kvd-1")->state() == kvd::internal::HALTED);
  slots.runtime().RunFor(absl::Seconds(25));
  CHECK_FALSE(slots.process("kvd-1").started.has_value());
  CHECK(slots.process("kvd-1").fatal == "");
  int said = 0;
  for (const std::string& line : slots.process("kvd-1").lines) {
    if (line.starts_with("HALTED: ")) ++said;
  }
  CHECK(said >= 3);
  CHECK(slots.IdentityOf("kvd-1").name == "kvd-2");  // Nothing was changed.
}

TEST_CASE("all disks lost beside a marker halts, until a person gives the cluster up") {
  Slots slots;
  slots.marker.Set(BootstrapMarker::Phase::kFormed, 7);
  slots.StartAll();
  for (const char* name : {"kvd-0", "kvd-1", "kvd-2"}) {
    CHECK(slots.AwaitWaits(name, "all members are empty, but cluster 7 existed"));
    CHECK(slots.StateOf(name) == State::kHalted);
  }
  CHECK(slots.Forget("kvd-2", 8).find("the lost cluster is 7, not 8") != std::string::npos);
  CHECK(slots.Forget("kvd-2", 7) == "");
  CHECK(slots.marker.marker().Supersedes(7));
  slots.AwaitAllServe();
  CHECK(slots.marker.marker().phase == BootstrapMarker::Phase::kFormed);
  CHECK(slots.marker.marker().cluster_id == slots.IdentityOf("kvd-0").cluster_id);
}

TEST_CASE("a member goes on alone, the marker follows, and who comes back is put aside") {
  Slots slots;
  slots.StartAll();
  slots.AwaitAllServe();
  const uint64_t lost = slots.IdentityOf("kvd-1").cluster_id;
  const MemberId old_member = slots.IdentityOf("kvd-0").member_id;
  for (const char* name : {"kvd-0", "kvd-1", "kvd-2"}) slots.Crash(name);
  // The recovery waits for the marker, which shows whether it has already happened.
  slots.marker.down = true;
  slots.Start("kvd-1", lost);
  CHECK(slots.AwaitWaits("kvd-1", "cannot read the bootstrap marker"));
  slots.runtime().RunFor(absl::Seconds(20));
  CHECK(slots.IdentityOf("kvd-1").cluster_id == lost);
  slots.marker.down = false;
  slots.AwaitAllServe();
  const uint64_t next = slots.IdentityOf("kvd-1").cluster_id;
  CHECK(next != lost);
  CHECK(slots.marker.marker().cluster_id == next);
  CHECK(slots.marker.marker().Supersedes(lost));

  // The old majority restarts together. Each member learns of the successor before an election.
  slots.Start("kvd-0");
  slots.Start("kvd-2");
  for (const char* name : {"kvd-0", "kvd-2"}) {
    REQUIRE(slots.runtime().RunUntil([&] { return !slots.process(name).fatal.empty(); },
                                     absl::Seconds(1)));
    CHECK(slots.process(name).fatal.find("was replaced by cluster") != std::string::npos);
    CHECK(slots.IdentityOf(name).state == State::kStale);
  }
  // The disk joins, and keeps its old data for an operator.
  slots.Crash("kvd-0");
  slots.Crash("kvd-2");
  slots.Start("kvd-0");
  REQUIRE(slots.runtime().RunUntil(
      [&] { return slots.IdentityOf("kvd-0").state == State::kMember; }, absl::Seconds(60)));
  CHECK(slots.IdentityOf("kvd-0").cluster_id == next);
  CHECK(FileExists(slots.disk("kvd-0").env(), fmt::format("/data/superseded-{:x}", old_member))
            .value());
}

TEST_CASE("a cluster is founded with a backup by the first slot alone") {
  Slots slots;
  slots.StartAll();
  slots.AwaitAllServe();
  // An invalid snapshot file halts the founder before any member serves.
  Slots fresh;
  fresh.restore_from = "/backup.db";
  fresh.StartAll();
  REQUIRE(fresh.AwaitWaits("kvd-0", "/backup.db"));
  CHECK(fresh.StateOf("kvd-0") == State::kHalted);
  CHECK(fresh.marker.marker().phase == BootstrapMarker::Phase::kNone);
  CHECK(fresh.IdentityOf("kvd-0").state == State::kBlank);

  const auto copied = slots.process("kvd-1").node->backend().Copy("/copy");
  REQUIRE(copied.ok());
  SnapshotFileSource source(slots.disk("kvd-1").env(), copied->snapshot,
                            {.cluster_id = 7,
                             .cluster_version = copied->cluster_version,
                             .revision = copied->head.revision,
                             .compacted = copied->head.compacted,
                             .keys = copied->head.keys,
                             .manifest = copied->snapshot.manifest});
  std::string backup;
  for (auto piece = source.Next(); piece.ok() && !piece->bytes.empty(); piece = source.Next()) {
    backup += piece->bytes;
  }
  REQUIRE(WriteFileAtomically(fresh.disk("kvd-0").env(), "/backup.db", backup).ok());
  fresh.Crash("kvd-0");
  cluster::Identity identity = fresh.IdentityOf("kvd-0");
  const cluster::BootstrapRecord empty = cluster::MakeBootstrapRecord(
      9, 1, "", {cluster::MakeInitialMember("kvd-0", identity.node_uuid, 1, UrlsOf("kvd-0"))});
  SECTION("the disk is blank") {}
  SECTION("it has proposed an empty cluster") { identity = identity.Promised("kvd-0", empty); }
  SECTION("0.3.0 has made it a member without the backup") {
    identity = identity.Bootstrapped("kvd-0", empty);
    fresh.marker.Set(BootstrapMarker::Phase::kForming, empty.cluster_id());
  }
  REQUIRE(cluster::WriteIdentity(fresh.disk("kvd-0").env(), kIdentity, identity).ok());
  fresh.Start("kvd-0");
  fresh.runtime().RunUntil([&] { return fresh.process("kvd-0").serves(); }, absl::Seconds(60));
  INFO(fresh.Waits("kvd-0") << fresh.process("kvd-0").fatal);
  REQUIRE(fresh.process("kvd-0").serves());
  CHECK(fresh.process("kvd-0").node->store().applied_state().revision >=
        copied->head.revision + static_cast<Revision>(kRevisionBump));
  REQUIRE(fresh.runtime().RunUntil(
      [&] { return fresh.IdentityOf("kvd-2").state == State::kMember; }, absl::Seconds(60)));
  CHECK_FALSE(fresh.IdentityOf("kvd-2").record.has_value());
}

TEST_CASE("a member whose marker names another cluster before it ever served halts") {
  Slots slots;
  slots.desired.Set(1);
  slots.Start("kvd-0");
  REQUIRE(slots.runtime().RunUntil(
      [&] { return slots.marker.marker().phase == BootstrapMarker::Phase::kForming; },
      absl::Seconds(60)));
  // Its twin was faster.
  slots.marker.Set(BootstrapMarker::Phase::kFormed, 7);
  REQUIRE(slots.AwaitWaits("kvd-0", "two clusters were bootstrapped"));
  slots.runtime().RunFor(absl::Seconds(15));
  CHECK_FALSE(slots.process("kvd-0").serves());
  CHECK(slots.Hello("kvd-0")->state() == kvd::internal::HALTED);
  CHECK(slots.marker.marker().cluster_id == 7);
}

TEST_CASE("a member that was removed ends, and its next start is another disk's if it is wanted") {
  Slots slots;
  slots.StartAll();
  slots.AwaitAllServe();
  const cluster::Identity before = slots.IdentityOf("kvd-2");
  slots.desired.Set(2);
  std::optional<MembersResult> result;
  raft::MemberChange change;
  change.targets.push_back(
      {.id = before.member_id, .role = raft::TargetRole::kRemoved, .record = {}});
  slots.process("kvd-0").node->replica().ChangeMembers(
      change, absl::Seconds(10), [&result](MembersResult answer) { result = std::move(answer); });
  REQUIRE(slots.runtime().RunUntil([&] { return !slots.process("kvd-2").fatal.empty(); },
                                   absl::Seconds(60)));
  REQUIRE(result.has_value());
  CHECK(result->error == ReplicaError::kNone);
  CHECK(slots.process("kvd-2").fatal.find("was removed from its cluster") != std::string::npos);
  slots.Crash("kvd-2");
  const cluster::Identity removed = slots.IdentityOf("kvd-2");
  CHECK(removed.state == State::kRemoved);
  CHECK(removed.next_uuid.size() == 32);
  CHECK(removed.next_uuid != before.node_uuid);

  slots.Start("kvd-2");
  REQUIRE(slots.AwaitWaits("kvd-2", "will rejoin when the cluster is scaled above 2 members"));
  slots.desired.Set(3);
  REQUIRE(slots.runtime().RunUntil(
      [&] { return slots.IdentityOf("kvd-2").state == State::kMember; }, absl::Seconds(60)));
  const cluster::Identity again = slots.IdentityOf("kvd-2");
  CHECK(again.node_uuid == removed.next_uuid);
  CHECK(again.cluster_id == before.cluster_id);
  CHECK(again.member_id != before.member_id);
}

TEST_CASE("a disk from when its member voted alone leads nobody, and says whom it waits for") {
  Slots slots;
  slots.desired.Set(1);
  slots.Start("kvd-0");
  slots.AwaitAllServe();
  slots.Crash("kvd-0");
  const DiskImage old = slots.disk("kvd-0").image();
  // A voter without possible peers does not wait.
  slots.Start("kvd-0");
  REQUIRE(slots.runtime().RunUntil([&] { return slots.process("kvd-0").serves(); },
                                   absl::Milliseconds(100)));
  slots.desired.Set(3);
  slots.Start("kvd-1");
  slots.Start("kvd-2");
  const auto voters = [&slots](const std::string& name) {
    return slots.process(name).serves()
               ? slots.process(name).node->replica().Status().core.members.voters.size()
               : 0;
  };
  REQUIRE(slots.runtime().RunUntil([&] { return voters("kvd-1") == 3 && voters("kvd-2") == 3; },
                                   absl::Minutes(2)));
  for (const char* name : {"kvd-0", "kvd-1", "kvd-2"}) slots.Crash(name);
  slots.PutBack("kvd-0", old);
  slots.Start("kvd-0");
  REQUIRE(slots.AwaitWaits("kvd-0", "kvd-1 (http://kvd-1:2380): connection refused"));
  slots.runtime().RunFor(absl::Minutes(10));
  CHECK_FALSE(slots.process("kvd-0").started.has_value());
  const std::vector<std::string>& lines = slots.process("kvd-0").lines;
  const auto said = std::ranges::count_if(lines, [](const std::string& line) {
    return line.find("not becoming leader yet") != std::string::npos;
  });
  CHECK(said >= 55);
  CHECK(said <= 61);
  slots.Start("kvd-1");
  slots.Start("kvd-2");
  REQUIRE(slots.runtime().RunUntil([&] { return !slots.process("kvd-0").fatal.empty(); },
                                   absl::Seconds(10)));
  CHECK(slots.process("kvd-0").fatal.find("its member list lacks member") != std::string::npos);
  CHECK(slots.IdentityOf("kvd-0").state == State::kStale);
}

TEST_CASE("a pod that returns after a single voter's wait stops it if its disk was an old copy") {
  Slots slots;
  slots.single_voter = true;
  slots.desired.Set(1);
  slots.Start("kvd-0");
  slots.AwaitAllServe();
  slots.runtime().RunFor(absl::Seconds(10));
  const DiskImage old = slots.disk("kvd-0").image();
  slots.desired.Set(2);
  slots.Start("kvd-1");
  slots.AwaitAllServe();
  slots.runtime().RunFor(absl::Seconds(10));
  for (const char* name : {"kvd-0", "kvd-1"}) slots.Crash(name);
  slots.PutBack("kvd-0", old);
  slots.Start("kvd-0");
  REQUIRE(
      slots.runtime().RunUntil([&] { return slots.process("kvd-0").serves(); }, absl::Minutes(3)));
  slots.Start("kvd-1");
  REQUIRE(slots.runtime().RunUntil([&] { return !slots.process("kvd-0").fatal.empty(); },
                                   absl::Seconds(30)));
  CHECK(slots.IdentityOf("kvd-0").state == State::kStale);
}

TEST_CASE("a removed disk idles while its slot is not wanted, and says so") {
  Slots slots;
  cluster::Identity removed;
  removed.state = State::kRemoved;
  removed.node_uuid = cluster::MakeNodeUuid(1, 1);
  removed.cluster_id = 7;
  removed.member_id = 9;
  removed.name = "kvd-3";
  REQUIRE(CreateDirectories(slots.disk("kvd-3").env(), "/data/member").ok());
  REQUIRE(cluster::WriteIdentity(slots.disk("kvd-3").env(), kIdentity, removed).ok());
  slots.Start("kvd-3");
  REQUIRE(slots.AwaitWaits("kvd-3", "\"kvd-3\" will rejoin when the cluster is scaled above 3"));
  CHECK(slots.StateOf("kvd-3") == State::kRemoved);
  CHECK(slots.Hello("kvd-3")->state() == kvd::internal::REMOVED);
  const std::string next = slots.IdentityOf("kvd-3").next_uuid;
  CHECK(next.size() == 32);
  slots.desired.Set(4);
  REQUIRE(
      slots.runtime().RunUntil([&] { return slots.IdentityOf("kvd-3").state == State::kBlank; }));
  CHECK(slots.IdentityOf("kvd-3").node_uuid == next);
  CHECK(FileExists(slots.disk("kvd-3").env(), "/data/removed-9").value());
  CHECK_FALSE(FileExists(slots.disk("kvd-3").env(), "/data/member").value());
  // It then behaves like any blank disk.
  slots.StartAll();
  CHECK(slots.AwaitWaits("kvd-3", "\"kvd-0\" to bootstrap the cluster"));
}

}  // namespace
}  // namespace kv::test
