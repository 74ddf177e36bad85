// One random run of pods, determined by its seed.
//
// Pods with blank disks discover each other and found a cluster during faults. Under load, the
// platform then scales the cluster, restarts, kills and loses pods, swaps volumes, brings old ones
// back, and reports wrong counts. When the faults stop, the members must be the wanted ones and no
// data may be lost. Besides the invariants of invariants.h, a run checks that at most one cluster
// ever serves, and that members never reduce the number of voters that may fail, unless fewer
// members were wanted.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string_view>
#include <utility>

#include "tests/sim/client.h"
#include "tests/sim/pods.h"
#include "tests/sim/run.h"

namespace kv::sim {

class PodsRun {
 public:
  explicit PodsRun(uint64_t seed, bool trace = false, bool trace_wire = false);
  // Executes the run. Calls the check hook at the first violated invariant, which ends the process.
  RunResult Execute();
  Cluster& cluster() { return cluster_; }

 private:
  enum class Trouble : uint8_t {
    kKill,
    kLosePower,
    kLosePowerOfAll,
    kPause,
    kClockRate,
    kCut,
    kIsolate,
    kHeal,
    kTransfer,
    kStorm,
    kMarkerDown,
    kScale,
    kReportCount,
    kLoseVolume,
    kOldVolume,
    kSwapVolumes,
    kGiveUp,
    kRestart,
    kRollOut,
    kRestartAll,
    kHoldDown,
  };
  static constexpr size_t kTroubles = 21;

  void Found();
  void Grow();
  void Live();
  void NextTrouble();
  void Do(Trouble trouble);
  void ReportCount();
  void Cut();
  void RollOn();
  void SwapBack();
  void KeepCopy(uint64_t slot);
  void PutBackOld(uint64_t slot);
  bool MayBeSoFew(uint64_t count);
  bool MayLose(const Host* host, bool keeps_running = false);
  bool MayLoseDuringBootstrap(uint64_t slot);
  std::optional<cluster::Identity> IdentityOn(uint64_t slot);
  Host* ServingAt(uint64_t slot);
  void Calm();
  void AwaitAsWanted(uint64_t count);
  void CheckSpares();

  Cluster cluster_;
  Scheduler& scheduler_;
  History history_;
  Workload workload_;
  Pods pods_;
  std::array<uint64_t, kTroubles> weights_{};
  bool troubled_ = false;
  bool lost_one_during_bootstrap_ = false;
  std::optional<std::pair<uint64_t, uint64_t>> swapped_;
  std::optional<uint64_t> rolling_;  // The slot at which a rolling restart is now.
  struct Copy {
    MemberId id = 0;
    Index last = 0;  // An upper bound for the last entry in its log.
    std::unique_ptr<SimDisk> disk;
  };
  std::map<uint64_t, Copy> copies_;
  uint64_t troubles_ = 0;
};

}  // namespace kv::sim
