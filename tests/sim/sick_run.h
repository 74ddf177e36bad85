// One random run of `kvsim --sick`: a calm cluster with kvd's default timing, and one sick member.
//
// A client at each member puts and gets. Besides the invariants and the history, a run checks:
// - The clients of the healthy members get no error, also when the leader changes.
// - After 10 s (12 s with slow links), their puts take at most three times as long as before. With
//   a slow disk that holds from the first second, and puts to the sick member take at most ten
//   times as long. With a hanging disk, no put to a healthy member waits more than 0.5 s.
// - A sick leader is replaced, and a healthy one stays. It also stays if all disks are slow.
// - Ten minutes of overload cause at most one change of the leader.
// - Every second run gives one disk any mix of slow, hanging or failing reads, writes and syncs,
//   and too little space. A member whose disk was full waits, and returns by itself.
// - Leases of 10 s that are renewed at the healthy members never end. Locks have one holder.
// - After the cure, the voter with the highest priority becomes leader and stays leader.
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "tests/sim/client.h"
#include "tests/sim/cluster.h"
#include "tests/sim/lockers.h"
#include "tests/sim/run.h"

namespace kv::sim {

class SickRun {
 public:
  SickRun(uint64_t seed, bool trace, bool trace_wire);
  // Executes the run. Calls the check hook at the first violated property, which ends the process.
  RunResult Execute();
  Cluster& cluster() { return cluster_; }

 private:
  enum class Sickness : uint8_t {
    kSlowDisk,
    kHangingDisk,
    kStarved,
    kSlowLinks,
    kKilled,
    kSilent,  // Its machine is gone, so it does not even refuse connections.
    kAllDisksSlow,
    kOverload,  // The load takes the processor of each member that becomes leader.
    kBadDisk,   // See `disk_faults_`.
  };
  struct DiskFault {
    enum class Effect : uint8_t { kSlow, kHangs, kFails, kShort, kFull };
    LoopKind loop;  // kApply reads, kFiles writes, and kLog syncs.
    Effect effect;
    Time from = 0;
    Time delay = 0;  // For kSlow.
  };
  struct Put {
    const Host* host = nullptr;
    Time sent = 0;
    Time took = 0;
  };

  void Send(Host& host, Kind kind, bool repeats);
  void SendBurst();
  void MakeSick();
  void DrawDiskFaults();
  void Inflict(const DiskFault& fault);
  void RunWithBadDisk();
  void KeepLease(Host& host);
  Time RecoveryTime() const;
  void Overload();
  void Cure();
  void CureFailures();
  void AwaitPreferredLeader();
  Term NewestTerm();
  void MustKeepLeader(Time duration, std::string_view when);
  // The mean time of the puts that were sent in [from, to), to the victim or to the other members.
  Time MeanPut(bool at_victim, Time from, Time to) const;
  void CheckLatency(Time sick_since) const;
  [[noreturn]] void Fail(std::string_view violation) const;

  Cluster cluster_;
  Scheduler& scheduler_;
  History history_;
  Lockers lockers_{&cluster_, &history_};
  const Sickness sickness_;
  std::vector<DiskFault> disk_faults_;
  Host* victim_ = nullptr;
  std::vector<Put> puts_;
  Time pause_ = 100 * kMillisecond;  // The longest pause of a client between two requests.
  bool stopped_ = false;
};

}  // namespace kv::sim
