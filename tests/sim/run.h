// One random run of a cluster, determined by its seed.
//
// The run founds a cluster and starts clients and random faults. Then the faults stop. A quorum is
// repaired, and the other members stay dead. The cluster must recover, and the whole history of the
// run must be linearizable.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tests/sim/backups.h"
#include "tests/sim/client.h"
#include "tests/sim/cluster.h"
#include "tests/sim/lockers.h"
#include "tests/sim/operators.h"
#include "tests/sim/retriers.h"
#include "tests/sim/swarm.h"
#include "tests/sim/tenants.h"
#include "tests/sim/watchers.h"

namespace kv::sim {

// Limits that make a run smaller, to find the smallest one that still fails.
struct Shrink {
  int voters = 0;        // At most. 0: no limit.
  uint64_t clients = 0;  // At most. 0: no limit.
  Time faults_for = 0;   // At most. 0: no limit.
  std::array<bool, kFaults> without{};
};

// What a run did. Equal digests mean equal runs.
struct RunResult {
  uint64_t digest = 0;
  Time virtual_time = 0;
  uint64_t operations = 0;  // With a response.
  uint64_t events = 0;
  uint64_t faults = 0;
};
// Call at the end of a run.
RunResult ResultOf(Cluster& cluster, const History& history, uint64_t faults);

// Whether there is a leader, and no serving voter has a higher priority.
bool HasPreferredLeader(Cluster& cluster);
// Longer than the longest back-off of a member that has lost the leadership.
inline constexpr Time kPreferredLeaderTimeout = 1200 * kSecond;

class Run {
 public:
  explicit Run(const Swarm& swarm);
  // Executes the run. Calls the check hook at the first violated invariant, which ends the process.
  RunResult Execute();
  Cluster& cluster() { return cluster_; }
  uint64_t step() const { return faults_; }

 private:
  RunResult ExecuteWithBackups();
  void NextFault();
  void Do(Fault fault);
  Host* DrawUp();
  Host* DrawServing();
  Host* DrawVictim();  // The leader in half of the cases, because its faults matter most.
  void RestartLater(Host& host);
  void Down(bool power_lost);
  void LosePowerEverywhere();
  void StartSome();
  void Pause();
  void HoldLoop();
  void SlowDisk();
  void Starve();
  void DieAhead();
  void Upgrade();
  void ChangeClockRate();
  void FailSync();
  void FillDisk();
  void Rot();
  void HandOver();
  void Stop();
  void Reject();
  void Cut(Fault fault);
  void TransferToNewborn();
  void TransferOnce(const Host& newborn, int tries);
  void LeaveWriterAlone();
  void AskMembers();
  void SetQuota();
  void BurstOfReads();
  void Hoard();
  void AddMember();
  void ChangeMember();
  void Replace();
  void Wipe();
  void Change(raft::MemberChange change, const std::function<void(const MembersResult&)>& done);
  bool KeepsQuorum(const raft::MemberChange& change);
  bool MayLose(const Host& host);
  bool GetsVote(const Host& host);
  void Heal();
  void StartFallen();
  void CheckProgress();
  void CheckRetriesEnd();
  void AwaitPreferredLeader();
  Time TimeToJoin() const;  // The most that a new member may need.
  void AskUntil(const std::function<const MemberOperation&(Host&)>& ask,
                const std::function<bool(const raft::Members&)>& are);
  void Remove(MemberId member);
  void MustNotBeDone(const MemberRequest& request, std::string_view violation);
  void AwaitAddedMembers();
  void CheckMemberCalls();
  void CheckMembersWhoNeverStart();
  void CheckQuota();
  void FillQuota(Host& bounded, uint64_t quota, const std::function<bool()>& gone);
  void EmptyQuota(Host& bounded, const std::function<bool()>& gone);
  const Operation& AwaitResponse(OperationId id);
  void CheckOldDisks();
  void LiftAlarms();
  void CheckLeasesEnd();
  void CheckWatchers(const Model& model);
  void CheckRest();
  void CheckMemoryIsFreed();
  void CheckReads();
  Model CheckContents();
  void CheckRottenState();

  static constexpr Time kChangeDeadline = 4 * kSecond;

  const Swarm swarm_;
  std::unique_ptr<Backups> backups_;  // May be null. Members use it until they end.
  Cluster cluster_;
  Scheduler& scheduler_;
  History history_;
  Retriers retriers_;
  Workload workload_;
  Watchers watchers_;
  Operators operators_;
  Lockers lockers_;
  Tenants tenants_;
  std::deque<std::shared_ptr<SimCall>> hoard_;  // Calls whose client does not read.
  bool had_burst_ = false;
  // A copy of a host's disk, made when the host went down for the first time.
  struct OldDisk {
    Index last = 0;      // An upper bound for the last entry in its log.
    bool alone = false;  // It may start as the only voter, and then asks nobody.
    std::unique_ptr<SimDisk> disk;
  };
  std::map<int, OldDisk> old_disks_;
  std::set<int> dead_;  // Hosts that stayed down when the faults stopped.
  bool faulty_ = true;
  uint64_t faults_ = 0;
  uint64_t changes_ = 0;
  Time changing_until_ = 0;  // Until then a requested membership change may still take effect.
};

}  // namespace kv::sim
