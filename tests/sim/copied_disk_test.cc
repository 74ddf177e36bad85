// Random runs in which a cluster of one and two copies of it share one continuous backup.
//
// Runs with the same seed are identical, so each is a copy of the others' running machine. After a
// crash it is a copy of their disk. They then take turns, and their uploads fail at any point.
#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <deque>
#include <set>

#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/ops/backup/node_backup.h"
#include "tests/sim/backup_checker.h"
#include "tests/support/seed.h"

namespace kv::sim {
namespace {

struct Twin final : ObjectStore {
  explicit Twin(const ClusterOptions& options) : cluster(options) {
    cluster.configure = [this](const Host& on, NodeConfig& config) {
      on.disk->AddLastingFile();
      backup::Options member;
      member.store = this;
      member.read_keys = [] { return backup::Keyring(); };
      config.member.now =
          member.now = [this] { return TimeOfDay(cluster.scheduler().now() + clock_error); };
      member.spare_bytes = [] { return uint64_t{1} << 30; };
      member.interval = absl::Milliseconds(200);
      member.verify_interval = absl::ZeroDuration();
      backup::AddToNode(member, config);
    };
    cluster.Found();
    Write("common");
  }

  absl::Status Put(const std::string& name, const Source& source) override {
    return puts_left-- > 0 ? store->Put(name, source) : absl::UnavailableError("the store is away");
  }
  absl::Status Get(const std::string& name, const Sink& sink) override {
    return store->Get(name, sink);
  }
  absl::Status Delete(const std::string& name) override { return store->Delete(name); }
  absl::Status List(const std::string& folder, const std::string& after,
                    const Visit& visit) override {
    return store->List(folder, after, visit);
  }
  std::string UrlOf(std::string_view name) const override { return store->UrlOf(name); }

  void Write(const std::string& key) {
    etcdserverpb::PutRequest put;
    put.set_key(key);
    cluster.AwaitLeader().replica().Propose(
        EncodeCommand(kvd::internal::PUT, put.SerializeAsString()), absl::Seconds(5),
        [](const ProposalResult&) {});
    cluster.scheduler().RunFor(kSecond);
  }
  void Restart() {
    REQUIRE(cluster.AwaitLeader().machine().Flush().ok());  // So the journal has a gap.
    cluster.Crash(cluster.host(1));
    cluster.Start(cluster.host(1));
  }

  // Each revision that the status offers must have the keys of this history. Returns the timeline.
  uint64_t CheckBackup() {
    const Host& host = cluster.AwaitLeader();
    const kvd::v1::ContinuousBackup status = host.BackupStatus();
    std::string names;
    for (const auto& [name, bytes] : store->objects) names += name + "\n";
    CAPTURE(names, status.timeline(), status.first_revision(), host.machine().applied().index);
    REQUIRE(status.error().empty());
    REQUIRE(status.restorable_revision() == host.store().applied_state().revision);
    REQUIRE(status.other_timelines_size() >= 2);
    for (Revision at = status.first_revision(); at <= status.restorable_revision(); ++at) {
      backup::Planner planner = backup::Planner::Open({store, status.timeline(), {}}).value();
      CAPTURE(at);
      ScratchDisk scratch;
      backup::ReplayOptions options = scratch.ForReplay(cluster);
      if (at < status.restorable_revision()) options.target.revision = at;
      const auto replay = backup::Replay::Run(planner, options);
      REQUIRE(replay.status() == absl::OkStatus());
      REQUIRE((*replay)->backend().HashKv(0)->hash() == host.backend().HashKv(at)->hash());
    }
    return status.timeline();
  }

  test::MemoryStore own_store;
  test::MemoryStore* store = &own_store;
  int puts_left = INT32_MAX;
  Time clock_error = 0;
  Cluster cluster;
};

TEST_CASE("each copy of a disk ends with a backup of its own history") {
  for (const uint64_t seed : test::Seeds(40)) {
    INFO("replay with KVD_SEED=" << seed);
    Scheduler chance(seed);
    ClusterOptions options;
    options.voters = 1;
    options.seed = seed;
    test::MemoryStore shared;
    std::deque<Twin> twins;
    for (int i = 0; i < 3; ++i) {
      Twin& twin = twins.emplace_back(options);
      shared.objects = twin.own_store.objects;
      twin.store = &shared;
      twin.clock_error = 7 * kMillisecond * i;  // No two commands get the same time.
      if (i > 0 || chance.Below(2) == 0) twin.Restart();
    }
    for (int step = 0; step < 20; ++step) {
      Twin& twin = twins[chance.Below(3)];
      twin.puts_left = chance.Below(2) == 0 ? INT32_MAX : static_cast<int>(chance.Below(6));
      if (chance.Below(4) == 0) twin.Restart();
      if (chance.Below(8) == 0) {
        std::erase_if(shared.objects, [](const auto& one) { return one.first.ends_with("head"); });
      }
      for (uint64_t n = chance.Below(3); n > 0; --n) twin.Write(fmt::format("{}-{}", step, n));
      twin.cluster.scheduler().RunFor(kSecond);
    }
    for (int round = 0; round < 3; ++round) {
      for (Twin& twin : twins) {
        twin.puts_left = INT32_MAX;
        twin.cluster.scheduler().RunFor(16 * kSecond);
      }
    }
    std::set<uint64_t> timelines;
    for (Twin& twin : twins) timelines.insert(twin.CheckBackup());
    REQUIRE(timelines.size() == 3);
  }
}

}  // namespace
}  // namespace kv::sim
