// A model of a leader whose members join, leave and fail. It advances by seconds and has no Raft,
// so changes take effect at once. Every step checks the leader's decisions.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "server/member/cluster/join_policy.h"
#include "server/member/cluster/reconciler.h"
#include "server/member/cluster/restart_lock.h"

namespace kv::cluster {

class ReconcilerWorld {
 public:
  // A volume and the process on it. "kvd-1'" is the second one of slot kvd-1.
  struct Disk {
    std::string slot;
    std::string uuid;
    MemberId id = 0;  // 0 until the disk is a member.
    bool up = true;
    bool lags = false;
    bool cut = false;      // Raft cannot reach it, but it answers a Hello.
    bool deaf = false;     // Its address belongs to another process by now.
    bool refused = false;  // The leader has refused it permanently.
    bool managed = true;
    std::optional<VoterLimit> flags{};  // Set if they differ from the world's options.
    uint64_t boot_epoch = 1;
    uint64_t back_at = 0;  // When it returns from a permitted stop, or 0.
  };

  explicit ReconcilerWorld(ReconcilerOptions options) : options_(std::move(options)) {}

  // Adds an initial member. Call it before anything else.
  void Add(const std::string& disk, bool voter, bool managed);
  void Crash(const std::string& disk);
  void Start(const std::string& disk);
  void SetLag(const std::string& disk, bool lags) { disks_.at(disk).lags = lags; }

  // Changes a disk's flags, also before it joins. A member publishes them at once.
  void SetFlags(const std::string& disk, VoterLimit flags);

  // Sets the desired count, and whether it can be read.
  void Want(uint64_t count) { count_ = count; }
  void Answer(DesiredCount::Kind kind) { answers_ = kind; }
  // Without a count, every slot may join, and no member is removed.
  void CountNobody() { counted_ = false; }

  JoinDecision Join(const std::string& disk, const std::string& token = "token",
                    uint32_t max_cluster_version = 3);
  void Leave(const std::string& disk);
  RestartLockManager::Decision RequestRestartLock(const std::string& disk, StopReason reason);
  void Tick();  // Advances by one second.

  uint64_t seconds() const { return seconds_; }
  std::map<std::string, Disk>& disks() { return disks_; }
  const raft::Members& members() const { return members_; }
  const Disk* leader() const;
  std::string DiskOf(MemberId id) const;
  bool HasQuorum() const;
  // Whether a majority of the voters would remain if these disks were gone for ever.
  bool CanLose(const std::set<std::string>& gone) const;
  std::string WhyNotRemoved(const std::string& disk) const;
  std::string Describe() const;
  std::vector<std::string> TakeEvents() { return std::exchange(events_, {}); }
  const std::string& broken() const { return broken_; }

 private:
  Disk& FindOrCreate(const std::string& disk);
  VoterLimit FlagsOf(const Disk& disk) const { return disk.flags.value_or(options_.limit()); }
  ReconcilerOptions LeaderOptions() const;
  size_t CountAllowing(size_t voters) const;
  void Elect();
  void Poll();
  Reconciler::Facts FactsNow() const;
  bool IsUp(MemberId id) const;
  size_t CountUp(const std::vector<MemberId>& ids) const;
  void Apply(const raft::MemberChange& change, const std::string& what);
  void JudgeChange(const raft::MemberChange& change, const raft::Members& next);
  void JudgeRemoved(const raft::MemberChange& change, MemberId id);
  void JudgePromoted(MemberId id);
  void JudgePermit(const Disk& disk);
  void Break(const std::string& why);

  const ReconcilerOptions options_;
  std::map<std::string, Disk> disks_;
  raft::Members members_;
  MemberId leader_ = 0;
  MemberId next_id_ = 1;
  uint64_t seconds_ = 0;
  uint64_t count_ = 0;
  bool counted_ = true;
  DesiredCount::Kind answers_ = DesiredCount::Kind::kCount;
  std::optional<DesiredCount> polled_;  // The count that this leader has read, if any.
  std::optional<uint64_t> polled_at_;
  std::optional<RestartLock> permit_;
  std::set<MemberId> seen_;      // The members that were up at the last tick.
  std::set<MemberId> stopping_;  // The members that are down with a permit.
  std::optional<Reconciler> reconciler_;
  std::optional<RestartLockManager> permits_;
  std::vector<std::string> said_;
  std::vector<std::string> events_;
  std::string broken_;
};

}  // namespace kv::cluster
