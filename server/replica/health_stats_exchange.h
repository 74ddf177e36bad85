// HealthStatsExchange measures this member's health statistics, polls the other members for theirs
// once a second, and publishes the result on the StatusBoard. It also feeds the LeaderPolicy and
// starts the transfers that the policy decides on. The same RPCs carry the ClusterClock readings.
// Runs on the raft loop.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <set>

#include "server/replica/applier.h"
#include "server/replica/cluster_clock.h"
#include "server/replica/leader_policy.h"
#include "server/replica/log_writer.h"
#include "server/replica/pacer.h"
#include "server/replica/peer_directory.h"
#include "server/replica/status_board.h"

namespace kvd::internal {
class HealthStatsResponse;
}

namespace kv {

inline constexpr char kHealthStatsCall[] = "vitals";
// Announces that the caller is about to stop. It takes a HealthStatsRequest, and returns nothing.
inline constexpr char kStoppingCall[] = "stopping";

class HealthStatsExchange {
 public:
  struct Parts {
    const ReplicaParts& replica;
    RaftLoop& loop;
    raft::Core& core;
    PeerDirectory& peers;
    LogWriter& log;
    Applier& applier;
    const Pacer& pacer;
    StatusBoard& board;
    std::function<void()> on_stop;  // Called when statistics are published early because of a stop.
  };
  HealthStatsExchange(const ReplicaOptions& options, Parts parts);

  void OnTick(absl::Duration lateness);
  void OnStatusChange(const raft::CoreStatus& status);
  // Called when a peer has restarted. If there is no leader now, the restart may be why this member
  // lost its leadership, so the loss is not reported to the policy as a failure.
  void OnPeerRestart() {
    if (parts_.core.status().leader == 0) was_leader_ = false;
  }
  // Tells the other members that this one is about to stop, so that they neither transfer
  // leadership to it nor count on its disk space.
  void AnnounceStop();
  // Adds `id` to ClusterHealthStats::stopping, and gets fresh statistics from the other members.
  void OnPeerStopping(MemberId id);
  // On the leader, OnShutdown and OnRemovalDue start a leadership transfer at once, if possible.
  void OnShutdown();
  void OnRemovalDue(std::set<MemberId> remaining);
  std::string Serve(bool probe_disk);  // Returns a serialized HealthStatsResponse.

 private:
  using Window = std::deque<absl::Duration>;  // The last samples, oldest first.
  struct Peer {
    Window trips;
    bool in_flight = false;
    size_t failures = 0;  // Each failure advances to the peer's next URL.
  };

  void Measure();
  void Publish();
  void PublishEarly();
  // Updates the values that need no sampling, and returns this member's statistics.
  HealthStats& Refresh();
  void ProbeDisk();
  void Poll(MemberId id, bool probe_disk);
  void OnAnswer(MemberId id, absl::Duration sent_at, const absl::StatusOr<std::string>& answer);
  bool ReadOwnClock();  // Returns false if this member has no wall clock.
  void ReadClocks(MemberId id, absl::Duration sent_at,
                  const kvd::internal::HealthStatsResponse& response);
  void UpdateClusterTime();
  void TransferIfDue(MemberId just_answered = 0);

  const Parts parts_;
  const MemberId self_;
  LeaderPolicy policy_;
  LeaderPolicy::Facts facts_;
  ClusterClock clock_{self_};
  std::map<MemberId, Peer> peers_;
  std::map<MemberId, absl::Duration> stopping_since_;  // See ClusterHealthStats::stopping.
  Window sync_times_, cpu_delays_, throttles_, apply_delays_;
  absl::Duration next_round_;
  absl::Duration publish_early_until_;  // Until then, each answer is published at once.
  absl::Duration lateness_;             // How late this round's ticks fired, in total.
  int ticks_ = 0;
  // The commit index halfway through the last round. A member that hasn't reached it is behind.
  Index mid_round_commit_ = 0;
  Index applying_ = 0;  // The index of the entry that was being applied in the last round, or 0.
  bool behind_ = false, stopping_ = false;
  bool had_leader_ = false;  // A leader has been known at some point since startup.
  bool was_leader_ = false;  // The most recent known leader was this member.
  // This member began to transfer its leadership, so losing it is not a failure. Stays false if the
  // reason was a hung disk, which does count as a failure.
  bool stepping_down_ = false;
  MemberId successor_ = 0;       // The target of the transfer in progress.
  std::string transfer_reason_;  // The policy's reason for the transfer that has just begun.
};

}  // namespace kv
