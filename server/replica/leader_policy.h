// Decides whether the leader hands over, and to which member (docs/leadership.md).
//
// Each member has one, also as a follower. Its verdict, back-off and cooldown travel with its
// vitals, so that later leaders respect them. Pure: it has no clock, thread or network.
#pragma once

#include <optional>
#include <set>
#include <string>

#include "server/replica/vitals.h"

namespace kv {

class LeaderPolicy {
 public:
  struct Facts {
    absl::Duration now{};
    raft::Members members{};
    VitalsByMember vitals{};  // Includes this member.
    bool leading = false;
    std::set<MemberId> up_to_date{};  // The followers that answer and keep up with the log.
  };
  struct Move {
    MemberId to = 0;
    Slowness slowness{};  // Its cause is kNone if the priority is the reason.
    std::string reason{};
  };

  LeaderPolicy(MemberId self, absl::Duration now);

  // Call it once a second. Sets the policy's fields in this member's vitals.
  void Observe(Facts& facts);
  // Whether the other members should sync, so that an idle disk shows its present speed.
  bool wants_probes() const { return wish_rounds_ > 0; }
  std::optional<Move> Decide(const Facts& facts) const;  // Returns the transfer that is due now.
  void OnTransferBegun(const Move& move, absl::Duration now);
  // Another member has succeeded this one. `failed`: by an election, or because the disk hung.
  void OnDeposed(bool failed, absl::Duration now);
  // For Core::SetPreferences. Ranks the members that reach a quorum: by their health, then by the
  // voters that they reach, then by their priority.
  static std::map<MemberId, uint32_t> RankSuccessors(const Facts& facts);
  ClusterVitals Conclude(const Facts& facts) const;

 private:
  // Returns the best move if this member were the leader. `proven` admits only a successor that
  // can take over now.
  std::optional<Move> BestMove(const Facts& facts, bool proven) const;
  std::optional<Move> MoveTo(MemberId to, const Facts& facts) const;
  bool CanTakeOver(const Move& move, const Facts& facts) const;
  bool LoadForbids(const Move& move, const Facts& facts) const;

  const MemberId self_;
  int slow_rounds_ = 0;         // The calls of Observe in a row that found this member slow.
  int wish_rounds_ = 0;         // The calls in a row that found a better leader than this one.
  int strikes_ = 0;             // How often this member has failed as the leader lately.
  int attempts_ = 0;            // The transfers that this leader has begun in vain.
  Slowness attempted_;          // The cause of the last one.
  Slowness overload_;           // The cause of the cluster's last transfer under load.
  bool owns_cooldown_ = false;  // This member made that transfer.
  absl::Duration settled_at_, decay_at_, retry_at_, loaded_until_, cooldown_until_;
};

// Returns the name of a member, or its id if it has none.
std::string NameInCluster(const raft::Members& members, MemberId id);

}  // namespace kv
