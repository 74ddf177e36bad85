// One random run of `kvsim --repair`: silent damage, and then routine operations.
//
// Under load, any file or database of a minority is damaged, while the member runs or is down. Then
// members crash, get blank disks or become the leader, and backups are made and restored. No
// operator helps. Besides the invariants and the history of the clients, a run checks that no other
// member reports damage, that a member with a sound log keeps its id, and that all members end up
// as sound voters with one hash.
//
// Any number of disks also return I/O errors for a while, during the founding, during repairs, and
// in rounds of their own. Those change no byte, so the cluster must return by itself with all
// writes. Meanwhile the plan must advise no harm, and kvd must refuse a hasty --force-new-cluster.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>

#include "tests/sim/backups.h"
#include "tests/sim/client.h"
#include "tests/sim/cluster.h"
#include "tests/sim/run.h"

namespace kv::sim {

class RepairRun {
 public:
  RepairRun(uint64_t seed, bool trace, bool trace_wire);
  // Executes the run. Calls the check hook at the first violated property, which ends the process.
  RunResult Execute();
  Cluster& cluster() { return cluster_; }

 private:
  Host& DrawHost() { return cluster_.hosts()[scheduler_.Below(cluster_.hosts().size())]; }
  size_t minority() { return (cluster_.hosts().size() - 1) / 2; }
  void Corruption(Host& host);
  void Operate();
  // Returns when the errors have passed. `meanwhile` runs several times a second.
  void FailForAWhile(Time longest, bool writes, const std::function<void()>& meanwhile = [] {});
  void RunPassingErrors();
  void CheckPlan(Host& host);
  void StartFallen();
  bool IsSound(Host& host);
  void AwaitAllSound();
  void CompareStates();

  std::unique_ptr<Backups> backups_;  // Null in some runs.
  Cluster cluster_;
  Scheduler& scheduler_;
  History history_;
  Workload workload_;
  std::map<int, MemberId> kept_ids_;  // By host. The other hosts may come back with new ids.
  std::set<int> forced_;              // The hosts that have --force-new-cluster.
  uint64_t faults_ = 0;
};

}  // namespace kv::sim
