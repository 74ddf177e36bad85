// Reconciler makes the leader's automatic membership changes. It promotes learners that have caught
// up or makes them standbys, replaces lost members, removes surplus members after a scale-down, and
// demotes surplus voters after --max-voters is lowered.
//
// It performs no I/O: each Tick takes the current facts and returns at most one change. Every newly
// elected leader starts with a fresh Reconciler. Not thread-safe.
//
// Guarantees:
// - A change never lowers the number of voters that may fail, unless the desired count fell or
//   every managed member has published a lower voter limit.
// - The published limits decide how many members vote (LimitFor in membership_rules.h), not the
//   leader's own flag.
// - Nobody is scaled down while the desired count is unknown or 0, or during an uninstall.
// - A change leaves an active majority.
// - A member that an operator added is never replaced or removed. It is promoted only if it was
//   added as a voter (MemberRecord::joins_as_voter).
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "server/member/cluster/membership_rules.h"
#include "server/raft/core.h"

namespace kv::cluster {

class Reconciler {
 public:
  // The state of the leader's replica.
  struct Facts {
    absl::Duration now;  // The uptime of the process.
    MemberId self = 0;
    raft::Members members;
    bool settled = false;  // `members` are committed and not joint, and no change is in progress.
    Index commit = 0;
    std::vector<raft::FollowerStatus> followers;
    MemberId restart_lock_holder = 0;  // The holder of the restart lock (restart_lock.h), or 0.
    std::set<MemberId> unfit = {};     // Members that should not vote, such as corrupt ones.
    std::set<MemberId> weak = {};      // Members that are slow or low on space; promoted last.
    std::set<MemberId> stalled = {};   // See MemberActivity::stalled.
  };
  struct Output {
    std::optional<raft::MemberChange> change;
    std::string description;            // Log line for the change.
    std::vector<std::string> messages;  // Log lines about problems and delays.
    // If the leader itself must be removed, these are the voters that can take over leadership
    // (Replica::AnnounceRemoval).
    std::set<MemberId> successors;
  };

  explicit Reconciler(ReconcilerOptions options);

  // Reports a read of the desired count, successful or not.
  void CountRead(absl::Duration now, const DesiredCount& desired);
  // Records that a scaled-down member has asked to be removed. The request expires unless the
  // member repeats it every few seconds.
  void RequestLeave(absl::Duration now, MemberId id);
  Output Tick(const Facts& facts);

  const MemberActivities& activities() const { return activities_; }
  // The last desired member count that was read successfully.
  const std::optional<DesiredCount>& desired() const { return desired_; }
  // Whether to read the desired count now, because a member asked to leave after the last read.
  bool WantsCount() const;
  // Why a member that asked to leave was not removed yet.
  std::string WhyNotRemoved(MemberId id) const;

 private:
  struct Tracked {
    absl::Duration last_active;
    std::optional<absl::Duration> keeps_up_since;
  };
  struct Request {
    absl::Duration first;
    absl::Duration last;
  };
  struct Reading {  // Successive reads that returned the same count.
    DesiredCount desired;
    absl::Duration first;
    absl::Duration last;
    int times = 0;
  };
  // A learner that can become a voter.
  struct Candidate {
    MemberId id = 0;
    MemberId replaces = 0;  // The lost or leaving voter that the learner replaces, or 0.
    absl::Duration ready_since;
    // The encoded member record to store with the promotion. It is set only if an operator added
    // the member as a voter, in which case `limit` does not apply.
    std::optional<std::string> record{};
    VoterLimit limit{};  // The voter limit for this learner (LimitFor).
  };

  void Track(const Facts& facts);
  void TrackFollower(const Facts& facts, const raft::FollowerStatus& follower);
  void ForgetOldRequests(const Facts& facts);
  bool MayBeDesired(std::string_view name) const;
  std::vector<Candidate> Candidates(const Facts& facts, const std::vector<MemberId>& removable,
                                    Output& output) const;
  std::optional<Candidate> CandidateOf(const Facts& facts, MemberId id, Output& output) const;
  bool ExpectsMoreLearners(const Facts& facts, const std::vector<Candidate>& chosen) const;
  void Promote(const Facts& facts, const std::vector<MemberId>& removable, Output& output) const;
  void AddStandby(const Facts& facts, Output& output) const;
  void DemoteSurplus(const Facts& facts, Output& output) const;
  bool IsCountFresh(absl::Duration now) const;
  bool IsCountStable() const;
  std::vector<MemberId> FindRemovable(const Facts& facts);
  bool MayRemove(const Facts& facts, MemberId id);
  bool ExpectsMoreRequests(const Facts& facts, const std::vector<MemberId>& removable) const;
  void RemoveSurplus(const Facts& facts, const std::vector<MemberId>& removable, Output& output);
  void RemoveUnusedLearner(const Facts& facts, Output& output) const;
  void Warn(const Facts& facts, Output& output) const;

  const ReconcilerOptions options_;
  std::map<MemberId, Tracked> tracked_;
  MemberActivities activities_;
  std::optional<Index> last_commit_;  // The commit index at the previous Tick.
  std::map<MemberId, Request> leave_requests_;
  std::map<MemberId, std::string> why_not_removed_;
  std::optional<Reading> count_reading_;  // Empty if the last read has failed.
  std::optional<DesiredCount> desired_;
};

}  // namespace kv::cluster
