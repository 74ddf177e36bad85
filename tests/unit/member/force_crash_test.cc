// A member founds a new cluster with its data because the others are lost. The test interrupts this
// at every disk operation. The next start must end with one new cluster that has all the data.
// Another start with the same flag must change nothing.
#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <iostream>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/member/node.h"
#include "storage/disk/files.h"
#include "storage/snapshot/restore.h"
#include "tests/support/crash.h"
#include "tests/support/fault_disk.h"
#include "tests/support/seed.h"
#include "tests/unit/member/hub_network.h"
#include "tests/unit/member/recording_hooks.h"

namespace kv::test {
namespace {

constexpr int kLostKeys = 20;

std::string UrlOf(const std::string& name) { return "http://" + name + ":2380"; }

// Members of one list, a disk each, in virtual time.
class Members {
 public:
  explicit Members(uint64_t seed) : runtime_(seed) {}
  ~Members() {
    for (auto& [name, process] : processes_) process.node.reset();
  }

  void Start(const std::string& name, FaultDisk& disk, uint64_t force = 0) {
    Process& process = processes_[name];
    process.node.reset();
    process = Process();
    NodeConfig config;
    config.member.name = name;
    config.storage.data_dir = "/data";
    for (const char* listed : {"a", "b", "c"}) {
      config.member.initial_cluster.push_back({.name = listed, .peer_urls = {UrlOf(listed)}});
    }
    config.member.peer_urls = {UrlOf(name)};
    config.member.client_urls = {"http://" + name + ":2379"};
    config.force.cluster_id = force;
    config.storage.memtable_bytes = size_t{64} << 10;
    config.storage.block_cache_bytes = size_t{1} << 20;
    config.storage.record_cache_bytes = size_t{64} << 10;
    process.network = std::make_unique<HubNetwork>(&hub_, UrlOf(name));
    process.node =
        std::make_unique<Node>(runtime_, *process.network, disk.env(), process, std::move(config));
    process.node->Start([&process](absl::Status status) { process.started = std::move(status); });
  }
  // Describes the problem, unless the member serves reads and writes.
  std::string AwaitLead(const std::string& name) {
    Process& process = processes_.at(name);
    runtime_.RunUntil([&process] { return process.started || !process.fatal.empty(); },
                      absl::Seconds(60));
    if (!process.fatal.empty()) return process.fatal;
    if (!process.started) return "it does not start";
    if (!process.started->ok()) return Describe(*process.started);
    std::optional<ReadResult> read;
    process.node->replica().Read(absl::Seconds(30), [&read](ReadResult answer) { read = answer; });
    runtime_.RunUntil([&read] { return read.has_value(); }, absl::Seconds(40));
    return read && read->error == ReplicaError::kNone ? "" : "it has no leader";
  }
  bool Put(const std::string& through, const std::string& key, const std::string& value) {
    etcdserverpb::PutRequest put;
    put.set_key(key);
    put.set_value(value);
    std::optional<ProposalResult> result;
    node(through).replica().Propose(
        EncodeCommand(kvd::internal::PUT, put.SerializeAsString()), absl::Seconds(10),
        [&result](ProposalResult answer) { result = std::move(answer); });
    runtime_.RunUntil([&result] { return result.has_value(); }, absl::Seconds(20));
    return result && result->error == ReplicaError::kNone && result->reply.status.ok();
  }
  std::string Get(const std::string& through, const std::string& key) {
    etcdserverpb::RangeRequest request;
    request.set_key(key);
    const auto response = node(through).store().Range(request);
    return response.ok() && response->kvs_size() == 1 ? response->kvs(0).value() : "";
  }
  Node& node(const std::string& name) { return *processes_.at(name).node; }
  const std::string& fatal(const std::string& name) { return processes_.at(name).fatal; }
  FakeRuntime& runtime() { return runtime_; }
  Hub& hub() { return hub_; }

 private:
  struct Process : RecordingHooks {
    std::unique_ptr<HubNetwork> network;
    std::optional<absl::Status> started;
    std::unique_ptr<Node> node;
  };
  FakeRuntime runtime_;
  Hub hub_{&runtime_};
  std::map<std::string, Process> processes_;
};

struct Lost {
  uint64_t cluster_id = 0;
  Revision revision = 0;
};

// Three members agree on some keys and die at once; only `survivor` is left. What it holds is in
// its log, hardly anything in its state.
Lost LoseTwo(FaultDisk& survivor) {
  FaultDisk a(DiskImage(), FaultDisk::Trace::kNone);
  FaultDisk b(DiskImage(), FaultDisk::Trace::kNone);
  Members members(1);
  members.Start("a", a);
  members.Start("b", b);
  members.Start("c", survivor);
  REQUIRE(members.AwaitLead("c") == "");
  for (int i = 0; i < kLostKeys; ++i) {
    REQUIRE(members.Put("c", fmt::format("key{}", i), fmt::format("value {}", i)));
  }
  return {.cluster_id = members.node("c").identity().cluster_id,
          .revision = members.node("c").store().applied_state().revision};
}

// Describes what is wrong with the cluster that replaces `lost`, if anything.
std::string FaultOf(Members& members, const Lost& lost) {
  Node& node = members.node("c");
  for (int i = 0; i < kLostKeys; ++i) {
    const std::string value = members.Get("c", fmt::format("key{}", i));
    if (value != fmt::format("value {}", i)) return fmt::format("key{} is \"{}\"", i, value);
  }
  const AppliedState head = node.store().applied_state();
  const Revision base = FirstRevisionAt(MemberOptions().now(), lost.revision);
  if (head.revision < base) return fmt::format("revision {} is rewound", head.revision);
  if (head.compacted != base) return fmt::format("it is compacted to {}", head.compacted);
  const cluster::Identity& identity = node.identity();
  if (identity.cluster_id == lost.cluster_id) return "it goes on as the old cluster";
  if (identity.supersedes != lost.cluster_id) return "it does not know whose place it has";
  const raft::Members now = node.machine().members();
  if (now.voters != std::vector<MemberId>{identity.member_id}) return "it is not alone";
  if (now.removed.size() != 3) return "the members before it are not known";
  return "";
}

TEST_CASE("a member goes on alone with all that it held, once") {
  FaultDisk disk(DiskImage(), FaultDisk::Trace::kNone);
  const Lost lost = LoseTwo(disk);
  uint64_t cluster_id = 0;
  for (int start = 0; start < 3; ++start) {
    Members alone(10 + static_cast<uint64_t>(start));
    alone.Start("c", disk, lost.cluster_id);
    REQUIRE(alone.AwaitLead("c") == "");
    CHECK(FaultOf(alone, lost) == "");
    CHECK(alone.Put("c", "start", std::to_string(start)));
    if (start == 0) cluster_id = alone.node("c").identity().cluster_id;
    CHECK(alone.node("c").identity().cluster_id == cluster_id);
  }
  CHECK_FALSE(FileExists(disk.env(), "/data/restore").value());
  CHECK_FALSE(FileExists(disk.env(), "/data/restore.part").value());
}

TEST_CASE("a cluster that is not named, or not lost, is not given up") {
  FaultDisk c(DiskImage(), FaultDisk::Trace::kNone);
  const Lost lost = LoseTwo(c);
  SECTION("another one is named") {
    Members alone(2);
    alone.Start("c", c, lost.cluster_id + 1);
    CHECK(alone.AwaitLead("c") == "it has no leader");
    CHECK(alone.node("c").identity().cluster_id == lost.cluster_id);
  }
  SECTION("others run") {
    FaultDisk a(DiskImage(), FaultDisk::Trace::kNone);
    FaultDisk b(DiskImage(), FaultDisk::Trace::kNone);
    FaultDisk third(DiskImage(), FaultDisk::Trace::kNone);
    Members members(3);
    members.Start("a", a);
    members.Start("b", b);
    members.Start("c", third);
    REQUIRE(members.AwaitLead("a") == "");
    const uint64_t cluster_id = members.node("a").identity().cluster_id;
    members.Start("c", third, cluster_id);
    CHECK(members.AwaitLead("c").find("is not lost") != std::string::npos);
    CHECK(members.Put("a", "k", "v"));
  }
}

TEST_CASE("members of the lost cluster that come back end, although they are the more") {
  FaultDisk a(DiskImage(), FaultDisk::Trace::kNone);
  FaultDisk b(DiskImage(), FaultDisk::Trace::kNone);
  FaultDisk c(DiskImage(), FaultDisk::Trace::kNone);
  uint64_t lost = 0;
  {
    Members members(4);
    members.Start("a", a);
    members.Start("b", b);
    members.Start("c", c);
    REQUIRE(members.AwaitLead("c") == "");
    lost = members.node("c").identity().cluster_id;
  }
  Members members(5);
  members.Start("c", c, lost);
  REQUIRE(members.AwaitLead("c") == "");
  members.Start("a", a);
  members.Start("b", b);
  for (const char* name : {"a", "b"}) {
    INFO(name);
    REQUIRE(
        members.runtime().RunUntil([&] { return !members.fatal(name).empty(); }, absl::Seconds(1)));
    CHECK(members.fatal(name).find(fmt::format("cluster {:x} was replaced", lost)) == 0);
  }
}

TEST_CASE("wherever going on alone is cut, the next start ends with all of it") {
  const size_t stride = CrashStride(41);
  const uint64_t seed = test::Seed() + 800;
  FaultDisk disk;
  const Lost lost = LoseTwo(disk);
  const size_t prepared = disk.operations();
  size_t acknowledged = 0;
  {
    Members alone(seed);
    alone.Start("c", disk, lost.cluster_id);
    REQUIRE(alone.AwaitLead("c") == "");
    REQUIRE(alone.Put("c", "new", "value"));
    acknowledged = disk.operations();
  }
  const Judge judge = [&](FaultDisk& after, size_t operations) -> Verdict {
    if (operations < prepared) return {};
    Members alone(seed + operations);
    alone.Start("c", after, lost.cluster_id);
    std::string failure = alone.AwaitLead("c");
    if (failure.empty()) failure = FaultOf(alone, lost);
    if (!failure.empty()) return {.failure = failure, .found = ""};
    if (operations >= acknowledged && alone.Get("c", "new") != "value") {
      failure = "an acknowledged put is gone";
    }
    return {.failure = failure, .found = alone.Get("c", "new")};
  };
  const CutCount count = CutEverywhere("going on alone", disk.trace(), seed, stride, judge);
  CHECK(count.cuts > 20);
  std::cout << fmt::format("going on alone: {} operations, {} cuts, {} of them twice\n",
                           disk.operations() - prepared, count.cuts, count.nested);
}

}  // namespace
}  // namespace kv::test
