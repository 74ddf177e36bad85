// Random runs in which backups are restored on any subset of the disks. The members then start with
// one list, while they crash and links break. Cluster ends the run if two clusters ever serve.
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <cstdlib>
#include <functional>
#include <string>
#include <vector>

#include "proto/etcd/rpc.pb.h"
#include "tests/sim/story.h"
#include "tests/support/seed.h"

namespace kv::sim {
namespace {

constexpr uint64_t kRestoreRuns = 50;
constexpr uint64_t kRestoreBump = 1000;

std::string BackupWithValue(const std::string& value) {
  Story story(1);
  REQUIRE(Story::IsDone(story.Put(story.Leader(), "saved", value)));
  return story.cluster().TakeBackup(story.Leader());
}

std::string SavedValueOn(Host& host) {
  etcdserverpb::RangeRequest request;
  request.set_key("saved");
  const auto response = host.store().Range(request);
  return response.ok() && response->kvs_size() == 1 ? response->kvs(0).value() : "";
}

// KVD_SEED replays one run.
void ForEachRestoreSeed(const std::function<void(uint64_t seed)>& run) {
  for (const uint64_t seed : test::Seeds(kRestoreRuns)) {
    INFO("replay with KVD_SEED=" << seed);
    run(seed);
  }
}

// Two to five hosts that have not started yet, with --initial-cluster or --join.
class RestoreRun {
 public:
  explicit RestoreRun(uint64_t seed) : cluster_(Draw(seed)), chance_(cluster_.scheduler()) {
    TheCheckHook() = [](std::string_view failure) {
      throw InvariantViolated(std::string(failure));
    };
  }
  ~RestoreRun() { TheCheckHook() = nullptr; }

  Cluster& cluster() { return cluster_; }
  Host& AnyHost() { return cluster_.hosts()[chance_.Below(cluster_.hosts().size())]; }

  // Restores the backup on at least one host, but not on `spared`. Returns those hosts.
  std::vector<Host*> RestoreOnSome(const std::string& backup, const Host* spared = nullptr) {
    std::vector<Host*> chosen;
    while (chosen.empty()) {
      for (Host& host : cluster_.hosts()) {
        if (&host != spared && chance_.Below(2) == 0) chosen.push_back(&host);
      }
    }
    for (Host* host : chosen) {
      if (host->up()) cluster_.Crash(*host);
      cluster_.Restore(*host, backup, kRestoreBump);
    }
    return chosen;
  }

  // Starts and crashes hosts and cuts links. Calls `check` after every event.
  void Storm(const std::function<void()>& check) {
    for (uint64_t steps = chance_.Below(80); steps > 0; --steps) {
      Host& host = AnyHost();
      const uint64_t dice = chance_.Below(10);
      if (!host.up()) {
        cluster_.Start(host);
      } else if (dice == 0) {
        cluster_.Crash(host);
      } else if (dice == 1) {
        cluster_.LosePower(host);
      } else if (dice == 2) {
        cluster_.CutBetween(host, AnyHost());
      } else if (dice < 6) {
        cluster_.wire().Heal();
      }
      RunFor(static_cast<Time>(chance_.Below(700)) * kMillisecond, check);
    }
    cluster_.wire().Heal();
    cluster_.wire().Calm();
    for (Host& host : cluster_.hosts()) {
      if (!host.up()) cluster_.Start(host);
    }
  }

  void RunFor(Time time, const std::function<void()>& check) {
    chance_.RunUntil(
        [&check] {
          check();
          return false;
        },
        time);
  }

  // Waits until all hosts are voters of one cluster, and have the value.
  void AwaitRestored(const std::string& value) {
    const auto has_it = [&](Host& host) {
      CheckVotersHave(value);
      return host.serving() && host.machine().members().voters.size() == cluster_.hosts().size() &&
             SavedValueOn(host) == value;
    };
    cluster_.Await(
        "all hosts to vote and have the backup",
        [&] {
          return cluster_.Leader() != nullptr && std::ranges::all_of(cluster_.hosts(), has_it);
        },
        120 * kSecond);
  }

  // A member that any member takes for a voter has the data in its state, or is about to adopt it.
  void CheckVotersHave(const std::string& value) {
    for (Host& host : cluster_.hosts()) {
      if (!host.serving() || !host.core().members().IsVoter(host.id)) continue;
      if (host.core().log().last_index() < cluster::kRestoredPosition.index) {
        FailRun(host.name + " votes without the data of the backup");
      }
      if (host.machine().applied().index >= cluster::kRestoredPosition.index &&
          SavedValueOn(host) != value) {
        FailRun(host.name + " has other data than the backup");
      }
    }
  }

 private:
  static ClusterOptions Draw(uint64_t seed) {
    raft::SplitMix64 chance(seed);
    ClusterOptions options;
    options.seed = chance.Next();
    options.voters = static_cast<int>(2 + chance.Below(4));
    options.join = chance.Below(2) == 0;
    options.max_initial_members = 2 + chance.Below(2);
    options.wire.loss_permille = chance.Below(2) * 50;
    options.wire.lost_answer_permille = chance.Below(2) * 100;
    options.wire.snapshot_cut_permille = chance.Below(2) * 200;
    return options;
  }

  Cluster cluster_;
  Scheduler& chance_;
};

std::string WaitsOf(const Host& host) {
  return fmt::format("{}", fmt::join(host.process->node->membership_status().waits, "; "));
}

TEST_CASE("one backup on any subset of the disks makes one cluster with its data") {
  const std::string backup = BackupWithValue("monday");
  ForEachRestoreSeed([&](uint64_t seed) {
    RestoreRun run(seed);
    run.RestoreOnSome(backup);
    run.Storm([&] { run.CheckVotersHave("monday"); });
    run.AwaitRestored("monday");
  });
}

TEST_CASE("different backups make no cluster until the odd one is replaced") {
  const std::string monday = BackupWithValue("monday");
  const std::string tuesday = BackupWithValue("tuesday");
  ForEachRestoreSeed([&](uint64_t seed) {
    RestoreRun run(seed);
    Host& odd = run.AnyHost();
    run.RestoreOnSome(monday, &odd);
    const bool other_bump = seed % 2 == 0;
    run.cluster().Restore(odd, other_bump ? monday : tuesday, other_bump ? 0 : kRestoreBump);
    const auto nobody_serves = [&] {
      if (std::ranges::any_of(run.cluster().hosts(), &Host::serving)) FailRun("a member serves");
    };
    run.Storm(nobody_serves);
    run.RunFor(10 * kSecond, nobody_serves);
    for (const Host& host : run.cluster().hosts()) {
      REQUIRE(WaitsOf(host).starts_with("the members have different backups"));
    }
    run.cluster().Crash(odd);
    run.cluster().Restore(odd, monday, kRestoreBump);
    run.cluster().Start(odd);
    run.AwaitRestored("monday");
  });
}

TEST_CASE("restored disks serve nobody while a listed member belongs to a cluster") {
  const std::string backup = BackupWithValue("monday");
  ForEachRestoreSeed([&](uint64_t seed) {
    RestoreRun run(seed);
    run.cluster().Found();
    const std::vector<Host*> restored = run.RestoreOnSome(backup, &run.AnyHost());
    const auto none_serves = [&] {
      if (std::ranges::any_of(restored, &Host::serving)) FailRun("a restored disk serves");
    };
    run.Storm(none_serves);
    run.RunFor(10 * kSecond, none_serves);
    for (const Host* host : restored) {
      REQUIRE(WaitsOf(*host).find("is a member of cluster") != std::string::npos);
    }
  });
}

}  // namespace
}  // namespace kv::sim
