// Random schedules of several Bootstraps. Messages are lost, repeated and reordered; links break;
// processes crash between any two effects; disks are emptied. Under discovery there are also twins,
// changing counts, and a marker that does not answer or whose answers are lost. After every step
// the invariants of bootstrap.h and marker_protocol.h are checked.
#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <cstdlib>
#include <string>
#include <vector>

#include "tests/support/seed.h"
#include "tests/unit/member/cluster/bootstrap_world.h"

namespace kv::cluster {
namespace {

constexpr uint64_t kRuns = 1000;

class Run {
 public:
  Run(uint64_t seed, bool wipes) : random_(seed), wipes_(wipes), cluster_(random_.Next()) {
    const uint64_t count = 1 + random_.Below(5);
    for (uint64_t i = 0; i < count; ++i) names_.push_back("m" + std::to_string(i));
    flags_.list = names_;
  }

  // The backup is restored before the first start. Emptied disks may get it too, or another one.
  void RestoreOnSome() {
    restores_ = true;
    cluster_.Restore(Anybody(), "backup");
    for (const std::string& name : names_) {
      if (random_.Below(2) == 0) cluster_.Restore(name, "backup");
    }
  }

  void Storm() {
    const uint64_t steps = 100 + random_.Below(300);
    for (uint64_t i = 0; i < steps && cluster_.broken().empty(); ++i) Step();
  }

  // Ends all faults, and runs all processes until nothing changes.
  void Calm() {
    cluster_.Heal();
    for (int round = 0; round < 12 && cluster_.broken().empty(); ++round) {
      for (const std::string& name : names_) {
        // A restart cancels a scheduled crash.
        if (round == 0) cluster_.Crash(name);
        if (round == 0 || (!cluster_.Runs(name) && !cluster_.halted(name))) {
          cluster_.Start(name, flags_);
        }
        cluster_.Tick(name);
      }
      while (!cluster_.packets().empty() && cluster_.broken().empty()) {
        cluster_.Deliver(random_.Below(cluster_.packets().size()));
      }
    }
  }

  const BootstrapWorld& cluster() const { return cluster_; }
  const std::vector<std::string>& names() const { return names_; }
  bool wiped() const { return wiped_; }

 private:
  const std::string& Anybody() { return names_[random_.Below(names_.size())]; }

  void Step() {
    const std::string& name = Anybody();
    const uint64_t packets = cluster_.packets().size();
    const uint64_t dice = random_.Below(100);
    if (packets > 200 || (packets > 0 && dice < 50)) {
      cluster_.Deliver(random_.Below(packets));
    } else if (packets > 0 && dice < 55) {
      cluster_.Drop(random_.Below(packets));
    } else if (packets > 0 && dice < 60) {
      cluster_.Double(random_.Below(packets));
    } else if (dice < 75) {
      cluster_.Tick(name);
    } else if (dice < 85) {
      if (!cluster_.Runs(name)) cluster_.Start(name, flags_);
    } else if (dice < 88) {
      cluster_.Crash(name);
    } else if (dice < 92) {
      cluster_.CrashAfter(name, static_cast<int>(random_.Below(6)));
    } else if (dice < 94) {
      cluster_.Cut(name, Anybody());
    } else if (dice < 98) {
      cluster_.Heal();
    } else if (wipes_) {
      cluster_.Crash(name);
      cluster_.Wipe(name);
      if (restores_ && random_.Below(3) > 0) {
        cluster_.Restore(name, random_.Below(4) > 0 ? "backup" : "other");
      }
      wiped_ = true;
    }
  }

  raft::SplitMix64 random_;
  const bool wipes_;
  BootstrapWorld cluster_;
  std::vector<std::string> names_;
  BootstrapWorld::Flags flags_;
  bool restores_ = false;
  bool wiped_ = false;
};

void CheckRun(uint64_t seed, bool wipes, bool restores = false) {
  INFO("replay with KVD_SEED=" << seed);
  Run run(seed, wipes);
  if (restores) run.RestoreOnSome();
  run.Storm();
  REQUIRE(run.cluster().broken() == "");
  run.Calm();
  REQUIRE(run.cluster().broken() == "");
  if (!run.wiped()) {
    // All processes run and are connected, so all must be members of one cluster.
    REQUIRE(run.cluster().clusters_with_members() == 1);
    for (const std::string& name : run.names()) {
      REQUIRE_FALSE(run.cluster().halted(name));
      REQUIRE(run.cluster().disks().at(name).identity.state == State::kMember);
    }
    return;
  }
  // After a disk was emptied, each process is a member or says why it is not.
  for (const std::string& name : run.names()) {
    if (run.cluster().disks().at(name).identity.state == State::kMember) continue;
    const Bootstrap* process = run.cluster().process(name);
    const bool says_why =
        run.cluster().halted(name) || (process != nullptr && !process->Missing().empty());
    const bool another_says = std::ranges::any_of(run.names(), [&run](const std::string& other) {
      const Bootstrap* peer = run.cluster().process(other);
      return run.cluster().halted(other) || (peer != nullptr && !peer->Missing().empty());
    });
    REQUIRE((says_why || another_says));
  }
}

TEST_CASE("random schedules found exactly one cluster") {
  for (const uint64_t seed : test::Seeds(kRuns)) CheckRun(seed, false);
}

TEST_CASE("emptied disks never found a second cluster beside the first") {
  size_t wiped = 0;
  for (const uint64_t seed : test::Seeds(kRuns)) CheckRun(seed, true);
  for (uint64_t seed = 1; seed <= 100; ++seed) {
    Run run(seed, true);
    run.Storm();
    if (run.wiped()) ++wiped;
  }
  CHECK(wiped >= 50);  // The runs have really emptied disks.
}

TEST_CASE("backups on any of the disks never found a second cluster beside the first") {
  for (const uint64_t seed : test::Seeds(kRuns)) {
    CheckRun(seed, seed % 2 == 0, true);
  }
}

// The mechanism that prevents a second cluster under discovery.
enum class Guard {
  kList,    // --join: the number of slots never changes, and there is no marker.
  kMarker,  // Slots are counted, and there is a marker.
  kNames,   // Slots are counted without a marker, and a single slot may found a cluster.
};

class SlotsRun {
 public:
  SlotsRun(uint64_t seed, Guard guard) : random_(seed), guard_(guard), cluster_(random_.Next()) {
    const bool fixed = guard == Guard::kList;
    const uint64_t count = fixed ? 2 + random_.Below(4) : 1 + random_.Below(5);
    for (uint64_t i = 0; i < count; ++i) names_.push_back("kvd-" + std::to_string(i));
    using Mode = BootstrapWorld::Flags::Mode;
    flags_.list = names_;
    flags_.mode = fixed ? Mode::kJoin : Mode::kCounted;
    flags_.marker = guard == Guard::kMarker;
    flags_.alone = guard == Guard::kNames;
    flags_.max_initial_members = fixed ? 2 + random_.Below(2) : 1 + random_.Below(3);
    twins_one_in_ = random_.Below(3) == 0 ? 3 : 20;
    if (guard == Guard::kMarker) cluster_.LetMarkerDecide();
    if (guard == Guard::kNames) cluster_.LetNamesDecide();
    SetDesired(count);
    // With a count that changes, a backup on a slot that is not wanted would be left out.
    if (!fixed || random_.Below(2) == 0) return;
    for (const std::string& name : names_) {
      if (random_.Below(2) == 0) cluster_.Restore(name, "backup");
    }
  }

  void Storm() {
    const uint64_t steps = 200 + random_.Below(500);
    for (uint64_t i = 0; i < steps && cluster_.broken().empty(); ++i) Step();
  }

  // Ends all faults, starts all processes, and makes the desired count include them.
  void Calm() {
    cluster_.Heal();
    cluster_.MarkerUp();
    cluster_.SetNames(true);
    SetDesired(names_.size());
    for (const std::string& name : names_) cluster_.Crash(name + "'");
    for (int round = 0; round < 40 && cluster_.broken().empty(); ++round) {
      for (const std::string& name : names_) {
        if (round == 0) cluster_.Crash(name);
        if (!cluster_.Runs(name)) cluster_.Start(name, flags_);
        cluster_.Tick(name);
      }
      while (!cluster_.packets().empty() && cluster_.broken().empty()) {
        cluster_.Deliver(random_.Below(cluster_.packets().size()));
      }
    }
  }

  BootstrapWorld& cluster() { return cluster_; }
  const std::vector<std::string>& names() const { return names_; }
  bool lost_disks() const { return lost_disks_; }

 private:
  void SetDesired(uint64_t count) {
    DesiredCount desired;
    desired.kind = DesiredCount::Kind::kCount;
    desired.count = count;
    cluster_.SetDesired(desired);
  }
  const std::string& Anybody() { return names_[random_.Below(names_.size())]; }

  void Step() {
    // A twin is another disk with the same name.
    const bool twin = guard_ == Guard::kMarker && random_.Below(twins_one_in_) == 0;
    const std::string name = Anybody() + (twin ? "'" : "");
    const uint64_t packets = cluster_.packets().size();
    const uint64_t dice = random_.Below(100);
    if (packets > 200 || (packets > 0 && dice < 55)) {
      cluster_.Deliver(random_.Below(packets));
    } else if (packets > 0 && dice < 60) {
      cluster_.Drop(random_.Below(packets));
    } else if (packets > 0 && dice < 63) {
      DoubleCall(random_.Below(packets));
    } else if (dice < 80) {
      cluster_.Tick(name);
    } else if (dice < 88) {
      if (!cluster_.Runs(name)) cluster_.Start(name, flags_);
    } else if (dice < 90) {
      cluster_.Crash(name);
    } else if (dice < 92) {
      cluster_.CrashAfter(name, static_cast<int>(random_.Below(8)));
    } else if (dice < 93) {
      cluster_.Cut(name, Anybody());
    } else if (dice < 95) {
      cluster_.Heal();
      cluster_.MarkerUp();
      cluster_.SetNames(true);
    } else if (dice < 97) {
      ChangePlatform();
    } else {
      cluster_.Crash(name);
      cluster_.Wipe(name);
      lost_disks_ = true;
    }
  }

  // The platform and Join answer each call once.
  void DoubleCall(size_t packet) {
    const BootstrapWorld::Packet& call = cluster_.packets()[packet];
    const bool once = call.platform_call != BootstrapWorld::PlatformCall::kNone ||
                      call.request.kind == Bootstrap::Request::Kind::kJoin;
    if (!once) cluster_.Double(packet);
  }

  void ChangePlatform() {
    if (guard_ == Guard::kList) return;
    const uint64_t dice = random_.Below(8);
    if (dice < 2 && guard_ == Guard::kNames) {
      cluster_.SetNames(false);
    } else if (dice < 2) {
      cluster_.SetMarker(std::nullopt);
    } else if (dice < 3) {
      cluster_.SetDesired(DesiredCount());
    } else if (dice < 5) {
      SetDesired(random_.Below(names_.size() + 1));
    } else {
      SetDesired(names_.size());
    }
  }

  raft::SplitMix64 random_;
  const Guard guard_;
  BootstrapWorld cluster_;
  std::vector<std::string> names_;
  BootstrapWorld::Flags flags_;
  uint64_t twins_one_in_ = 1;
  bool lost_disks_ = false;
};

void CheckSlotsRun(uint64_t seed, Guard guard, size_t& bootstrapped, size_t& halted) {
  INFO("replay with KVD_SEED=" << seed);
  SlotsRun run(seed, guard);
  run.Storm();
  REQUIRE(run.cluster().broken() == "");
  run.Calm();
  REQUIRE(run.cluster().broken() == "");
  if (run.cluster().clusters_that_served() > 0) ++bootstrapped;
  if (guard == Guard::kMarker) REQUIRE(run.cluster().clusters_that_served() <= 1);
  for (const std::string& name : run.names()) {
    const Bootstrap* process = run.cluster().process(name);
    REQUIRE(process != nullptr);
    if (!process->halt_error().ok()) ++halted;
    // Everybody serves, or says why not.
    if (process->IsMember() || !process->Missing().empty()) continue;
    const bool another_says = std::ranges::any_of(run.names(), [&run](const std::string& other) {
      return !run.cluster().process(other)->Missing().empty();
    });
    REQUIRE((another_says || !run.lost_disks()));
  }
  if (run.lost_disks()) return;
  for (const std::string& name : run.names()) {
    INFO(name);
    REQUIRE(run.cluster().Serves(name));
  }
}

void ExploreSlots(Guard guard) {
  size_t bootstrapped = 0;
  size_t halted = 0;
  for (const uint64_t seed : test::Seeds(kRuns)) CheckSlotsRun(seed, guard, bootstrapped, halted);
  if (test::Replays()) return;
  CHECK(bootstrapped > test::Seeds(kRuns).size() / 2);
  if (guard == Guard::kMarker) CHECK(halted > 10);
}

TEST_CASE("slots with a marker never serve as two clusters") { ExploreSlots(Guard::kMarker); }

TEST_CASE("slots without a marker found nothing beside whoever has a name") {
  ExploreSlots(Guard::kNames);
}

TEST_CASE("listed slots found one cluster and take the others in") { ExploreSlots(Guard::kList); }

}  // namespace
}  // namespace kv::cluster
