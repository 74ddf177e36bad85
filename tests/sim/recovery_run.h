// One random run of `kvsim --recovery`: disasters, and an operator who does what the plan says.
//
// Clients write all the time. In a disaster, any set of disks is lost or cut off, and the other
// members may restart or move. The operator reads the real plan, and carries out the commands in
// its text. Sometimes the operator leaves members running that were only cut off, so that the
// history forks. A second disaster may follow.
//
// The result must have every acknowledged write that a reachable disk or the backup had. After a
// fork, that holds for the chosen history, and no disk gives up such a write by itself.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>

#include "client/kvctl/cluster/recovery_plan.h"
#include "server/member/cluster/recovery_facts.h"
#include "tests/sim/run.h"
#include "tests/support/memory_store.h"

namespace kv::sim {

// Converts what the members have gathered to the input of kvctl::PlanRecovery.
recovery::Facts AsKvctlSees(const cluster::RecoveryFacts& gathered, const ClusterOptions& options);

class RecoveryRun {
 public:
  RecoveryRun(uint64_t seed, bool trace, bool trace_wire);
  // Executes the run. Calls the check hook at the first violated property, which ends the process.
  RunResult Execute();
  Cluster& cluster() { return cluster_; }

 private:
  using Keys = std::set<std::string>;  // Each write has a key of its own.
  // The acknowledged writes of one cluster.
  struct Writes {
    Keys inherited;
    std::map<std::string, Position> own;
  };
  // What the operator and the disaster have done to a host.
  struct Site {
    bool cut_off = false;   // The operator and the hosts that are not cut off cannot reach it.
    bool given_up = false;  // The operator has chosen another history than that of its disk.
    std::string order;      // The text of --force-new-cluster.
    uint64_t force = 0;     // Its --force-new-cluster, which stays set.
  };

  Site& SiteOf(const Host& host) { return sites_[host.number]; }
  Host& DrawHost() { return cluster_.hosts()[scheduler_.Below(cluster_.hosts().size())]; }
  void Configure(const Host& host, NodeConfig& config);
  void Write();
  void Put(Host& host);

  // The disaster.
  void MakeMembersLag();
  void Strike();
  void RestartAlone(Host& host);
  void Reconnect();

  // The operator.
  bool Recover();  // False: no data is left.
  kvctl::RecoveryPlan AskForPlan();
  bool FollowCommands(const kvctl::RecoveryPlan& plan, const Keys& wanted);
  bool Force(Host& host, uint64_t given_up);
  void Restore(uint64_t cluster_id, const backup::Target& target);
  void ResolveFork();
  void LoseSuccessor(uint64_t old);
  void GiveUp(uint64_t cluster_id);
  void Rejoin();
  void AddOrRemoveMember(Host& leader);
  void SwitchOff(Host& host);
  void Wipe(Host& host);
  void RestartExited();
  void Await(std::string_view what, const std::function<bool()>& happened);

  // The properties.
  Host* Leader();  // The leader of the current cluster, if it has applied all committed entries.
  Keys OnDisk(const Host& host);
  Keys Reachable(uint64_t cluster_id);
  Keys Acknowledged(const KvStore& store) const;
  void CheckHas(const Keys& wanted);

  test::MemoryStore store_;
  std::map<int, Site> sites_;          // By the number of the host.
  std::map<uint64_t, Writes> writes_;  // By cluster id.
  Keys acknowledged_;
  std::set<MemberId> lost_members_;
  Revision highest_revision_ = 0;  // The highest that a client has seen.
  uint64_t current_ = 0;           // The cluster that the operator keeps.
  uint64_t last_key_ = 0;
  uint64_t disasters_ = 0;
  bool moved_ = false;  // The last disaster has changed addresses.
  bool store_is_away_ = false;
  Cluster cluster_;  // Its processes use the fields above until they end.
  Scheduler& scheduler_;
  const bool has_backup_;
  const bool has_marker_;
};

}  // namespace kv::sim
