// Simulated pods that discover each other by slot and found a cluster, under random faults.
//
// Processes die and machines lose power at any step of the founding. Messages are lost. Disks are
// lost and swapped. A twin of the only slot starts on a disk of its own. The platform answers late,
// not at all, or reports an error for a write that succeeded. In some runs there is no marker, and
// the names of the slots must do, even if their count is wrong. Two checks hold in every run: at
// most one cluster acknowledges writes, and if no disk was lost, all slots become its members.
//
// KVD_SEED=N replays one run. Joining an existing cluster is tested in pods_test.cc.
#include <fmt/format.h>
#include <spdlog/spdlog.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <cstdlib>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/member/node.h"
#include "tests/sim/platform.h"
#include "tests/sim/scheduler.h"
#include "tests/sim/sim_disk.h"
#include "tests/sim/sim_network.h"
#include "tests/support/seed.h"

namespace kv::sim {
namespace {

constexpr uint64_t kRuns = 200;
const std::string kDataDir = "/data";

std::vector<std::string> UrlsOf(const std::string& name) { return {"http://" + name + ":2380"}; }

// One random run of a founding.
class Run {
 public:
  // Starts 1 to 3 slots. A single slot gets a twin.
  explicit Run(uint64_t seed) : scheduler_(seed), wire_(&scheduler_, Weather()) {
    slots_ = 1 + scheduler_.Below(3);
    for (uint64_t i = 0; i < slots_; ++i) AddHost(i);
    if (slots_ == 1) AddHost(0);
    platform_.SetCount(slots_);
    platform_.unreliable = true;
    // All pods have a name, also those that are down.
    platform_.pod_names = [this] {
      std::vector<std::string> names;
      for (const Host& host : hosts_) names.push_back(host.name);
      return names;
    };
    spares_disks_ = scheduler_.Below(3) == 0;
    // Without a marker a single slot cannot be told from its twin.
    marked_ = slots_ == 1 || scheduler_.Below(3) > 0;
  }
  ~Run() {
    for (Host& host : hosts_) End(host);
  }

  void Storm() {
    const uint64_t steps = 40 + scheduler_.Below(160);
    for (uint64_t i = 0; i < steps; ++i) {
      Step();
      scheduler_.RunFor(kMillisecond * static_cast<Time>(20 + scheduler_.Below(400)));
      Write();
    }
  }

  void Calm() {
    wire_.Heal();
    wire_.Calm();
    platform_.unreliable = false;
    platform_.SetCount(slots_);
    for (int round = 0; round < 60; ++round) {
      for (Host& host : hosts_) {
        if (!host.process && !IsTwinOfAnother(host)) Start(host);
      }
      scheduler_.RunFor(kSecond);
      Write();
    }
    scheduler_.RunFor(5 * kSecond);
  }

  const std::set<uint64_t>& acknowledged() const { return acknowledged_; }
  bool lost_disks() const { return lost_disks_; }
  // The count was wrong at some time, so the cluster may have fewer founders than slots.
  bool miscounted() const { return miscounted_; }
  bool has_twins() const { return slots_ == 1; }
  // Returns a host that is down, or that neither serves nor reports why. Empty: there is none.
  std::string Silent() {
    for (Host& host : hosts_) {
      if (IsTwinOfAnother(host)) continue;
      if (!host.process) return host.name + " is down: " + host.ended;
      if (!host.process->serves() && host.process->node->membership_status().waits.empty()) {
        return host.name + " does not serve and does not say why";
      }
    }
    return "";
  }
  std::string NotServing() {
    for (Host& host : hosts_) {
      if (!host.process || !host.process->serves()) {
        std::string waits = host.ended;
        if (host.process) {
          for (const std::string& wait : host.process->node->membership_status().waits)
            waits += wait + "; ";
        }
        return host.name + " does not serve: " + waits;
      }
    }
    return "";
  }

 private:
  struct Process final : ProcessHooks {
    void Log(LineLevel, std::string_view) override {}
    void Fatal(std::string_view message) override { end(message); }

    std::function<void(std::string_view why)> end;
    uint64_t number = 0;
    std::unique_ptr<SimRuntime> runtime;
    std::unique_ptr<SimNetwork> network;
    std::unique_ptr<Node> node;
    std::optional<absl::Status> started;

    bool serves() const { return started && started->ok(); }
  };
  struct Host {
    size_t number = 0;
    std::string name;
    std::unique_ptr<SimDisk> disk;
    std::unique_ptr<Process> process;
    std::string ended;  // Why its last process ended itself.
  };

  static WireOptions Weather() {
    WireOptions options;
    options.loss_permille = 30;
    options.repeat_permille = 20;
    options.lost_answer_permille = 50;
    return options;
  }

  void AddHost(uint64_t slot) {
    Host& host = hosts_.emplace_back();
    host.number = hosts_.size() - 1;
    host.name = fmt::format("kvd-{}", slot);
    host.disk = std::make_unique<SimDisk>(&scheduler_, /*real_rocksdb=*/false);
  }
  // Without faults only one of the twins runs, preferably the first.
  bool IsTwinOfAnother(const Host& host) const {
    return has_twins() && host.number != 0 && (hosts_.front().process || !host.process);
  }
  Host& Anybody() { return hosts_[scheduler_.Below(hosts_.size())]; }

  void Start(Host& host) {
    host.disk->Forget();
    host.ended.clear();
    host.process = std::make_unique<Process>();
    Process* const process = host.process.get();
    process->number = ++processes_;
    process->runtime = std::make_unique<SimRuntime>(&scheduler_, scheduler_.Draw(), delays_);
    process->runtime->owner = process;
    process->network = std::make_unique<SimNetwork>(
        &wire_, UrlsOf(host.name).front(), host.disk->env(), kDataDir + "/member/incoming");
    NodeConfig config;
    config.member.name = host.name;
    config.storage.data_dir = kDataDir;
    config.member.discovery.emplace();
    config.member.discovery->pod_prefix = "kvd";
    config.member.discovery->pod_urls = UrlsOf;
    config.member.discovery->may_bootstrap_alone = !marked_;
    config.member.desired = platform_.desired();
    config.member.names = platform_.names();
    if (marked_) config.member.marker = platform_.marker();
    config.bootstrap.token = "sim";
    config.member.peer_urls = UrlsOf(host.name);
    config.member.client_urls = {"http://" + host.name + ":2379"};
    config.member.version = "sim";
    config.storage.record_cache_bytes = size_t{64} << 10;
    config.storage.memtable_bytes = size_t{1} << 20;
    config.storage.block_cache_bytes = size_t{1} << 20;
    config.storage.open_database = host.disk->opener();
    process->end = [this, number = host.number, life = process->number](std::string_view why) {
      EndLater(number, life, why);
    };
    process->node = std::make_unique<Node>(*process->runtime, *process->network, host.disk->env(),
                                           *process, std::move(config));
    process->node->Start([this, process, number = host.number](absl::Status status) {
      process->started = status;
      if (!status.ok()) EndLater(number, process->number, kv::Describe(status));
    });
  }

  // Ends the process in the next event, because its code is still on the stack now.
  void EndLater(size_t number, uint64_t life, std::string_view why) {
    hosts_[number].ended = why;
    scheduler_.After(0, [this, number, life] {
      Host& host = hosts_[number];
      if (!host.process || host.process->number != life) return;
      host.disk->KillProcess();
      End(host);
    });
  }

  void End(Host& host) {
    if (!host.process) return;
    host.process->network->Close();
    const std::unique_ptr<Process> ending = std::move(host.process);
    ending->node.reset();
  }

  void Step() {
    Host& host = Anybody();
    const uint64_t dice = scheduler_.Below(100);
    if (dice < 45) {
      if (!host.process) Start(host);
    } else if (dice < 53) {
      host.disk->KillProcess();
      End(host);
    } else if (dice < 61) {
      host.disk->CutPower();
      End(host);
    } else if (dice < 66) {
      const Host& other = Anybody();
      wire_.Cut(UrlsOf(host.name).front(), UrlsOf(other.name).front());
    } else if (dice < 74) {
      wire_.Heal();
    } else if (dice < 78) {
      platform_.SetDesired({});
    } else if (dice < 79) {
      platform_.SetCount(scheduler_.Below(slots_ + 1));
      miscounted_ = true;
    } else if (dice < 88) {
      platform_.SetCount(slots_);
    } else if (dice < 91 && !spares_disks_) {
      LoseDisk(host);
    } else if (dice < 92 && !spares_disks_) {
      SwapDisks(host, Anybody());
    }
  }

  void LoseDisk(Host& host) {
    host.disk->KillProcess();
    End(host);
    if (!marked_ && IsLastOfItsCluster(host)) return;  // Nothing else remembers that cluster.
    // Events that its process left in the queue may still point to the old disk.
    lost_.push_back(
        std::exchange(host.disk, std::make_unique<SimDisk>(&scheduler_, /*real_rocksdb=*/false)));
    lost_disks_ = true;
  }
  static std::optional<uint64_t> ClusterOn(Host& host) {
    const auto identity = cluster::ReadIdentity(host.disk->env(), kDataDir + "/identity");
    if (!identity.ok() || !*identity || (*identity)->state != cluster::State::kMember) return {};
    return (*identity)->cluster_id;
  }
  bool IsLastOfItsCluster(Host& host) {
    const std::optional<uint64_t> cluster = ClusterOn(host);
    return cluster && std::ranges::none_of(hosts_, [&](Host& other) {
             return &other != &host && ClusterOn(other) == cluster;
           });
  }
  void SwapDisks(Host& one, Host& other) {
    for (Host* host : {&one, &other}) {
      host->disk->KillProcess();
      End(*host);
    }
    std::swap(one.disk, other.disk);
    lost_disks_ = true;  // Each disk is now in the wrong slot.
  }

  // Writes to every host that serves, as a client would.
  void Write() {
    for (Host& host : hosts_) {
      if (!host.process || !host.process->serves()) continue;
      etcdserverpb::PutRequest put;
      put.set_key("k");
      put.set_value("v");
      host.process->node->replica().Propose(
          EncodeCommand(kvd::internal::PUT, put.SerializeAsString()), absl::Seconds(5),
          [this, cluster_id = host.process->node->identity().cluster_id](ProposalResult result) {
            if (result.error == ReplicaError::kNone) acknowledged_.insert(cluster_id);
          });
    }
  }

  Scheduler scheduler_;
  Wire wire_;
  SimRuntime::Delays delays_{};
  SimPlatform platform_{&scheduler_};
  uint64_t slots_ = 0;
  uint64_t processes_ = 0;
  std::set<uint64_t> acknowledged_;
  bool spares_disks_ = false;
  bool marked_ = true;
  bool lost_disks_ = false;
  bool miscounted_ = false;
  std::vector<std::unique_ptr<SimDisk>> lost_;
  std::deque<Host> hosts_;
};

TEST_CASE("at most one cluster acknowledges writes, whatever happens during its founding") {
  spdlog::set_level(spdlog::level::off);
  uint64_t served = 0;
  uint64_t whole = 0;
  for (const uint64_t seed : test::Seeds(kRuns)) {
    INFO("replay with KVD_SEED=" << seed);
    Run run(seed);
    run.Storm();
    REQUIRE(run.acknowledged().size() <= 1);
    run.Calm();
    REQUIRE(run.acknowledged().size() <= 1);
    REQUIRE(run.Silent() == "");
    served += run.acknowledged().size();
    if (run.lost_disks() || run.has_twins()) continue;
    ++whole;
    REQUIRE(run.acknowledged().size() == 1);
    if (!run.miscounted()) REQUIRE(run.NotServing() == "");
  }
  if (test::Replays()) return;
  CHECK(served > test::Seeds(kRuns).size() / 2);
  CHECK(whole > test::Seeds(kRuns).size() / 10);
}

}  // namespace
}  // namespace kv::sim
