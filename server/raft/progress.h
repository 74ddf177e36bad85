// The leader's view of one follower: how much of the log it has, and what may be sent to it now.
//
//            accepted                       too far behind the log
//   PROBE ───────────────▶ REPLICATE    PROBE ───────────────▶ SNAPSHOT
//     ▲    rejected, lost ◀┘              ▲    sent or failed ◀┘
//
// As in etcd-io/raft, PROBE sends one append at a time and waits to hear from the follower.
// REPLICATE pipelines appends, up to a window limited by count and bytes. SNAPSHOT sends nothing
// until the caller reports that the snapshot transfer has ended.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>

#include "base/entry.h"
#include "server/raft/message.h"

namespace kv::raft {

class Progress {
 public:
  enum class State : uint8_t { kProbe, kReplicate, kSnapshot };

  explicit Progress(Index next) : next_(next) {}

  State state() const { return state_; }
  Index match() const { return match_; }  // The follower's durable log agrees through this index.
  Index next() const { return next_; }    // The next entry to send.
  size_t in_flight() const { return window_.size(); }

  // Returns whether the window has room for an append with entries. Empty appends are not limited.
  bool MaySend(size_t appends_max, uint64_t bytes_max) const;

  // Records that the entries [next, last] were sent. For an empty append, last == next - 1.
  void Sent(Index last, uint64_t bytes);
  // Handles an acknowledgement and returns whether match() advanced. A stale one never lowers
  // match().
  bool Accepted(Index match);
  // Handles a rejected append by probing at `next`. `rejected` is that append's prev.index. Returns
  // false and changes nothing if the rejection is stale.
  bool Rejected(Index rejected, Index next);
  void BecomeProbe();
  void BecomeSnapshot(Index min_index);
  // Ends a snapshot transfer, and probes at max(match, at) + 1. `at` is 0 if the transfer failed.
  void SnapshotEnded(Index at);
  void HeardFrom();  // Allows another probe, because the follower has sent a message.

  // Returns the index after which the leader should retain entries for this follower.
  Index wanted() const { return state_ == State::kSnapshot ? pending_snapshot_ : match_; }

  bool active = true;       // The follower sent a message since the last quorum check.
  bool was_active = false;  // The follower sent a message between the last two quorum checks.
  bool responsive = false;  // The follower sent a message since it was last reported unreachable.
  Flow flow = Flow::kOpen;
  ReadRound round = 0;  // The latest read round that the follower acknowledged.
  // The follower helped to confirm the last read round, so it is among the first to be asked in the
  // next round (Options::read_round_delay).
  bool fast_voter = false;
  Index commit_sent = 0;     // The latest commit index that was sent to the follower.
  bool append_due = false;   // The follower must get an append, even an empty one.
  bool fetching = false;     // Compacted entries are being read from disk for the follower.
  bool catching_up = false;  // The follower still needs a snapshot or compacted entries.
  bool may_probe = true;     // The next heartbeat reply may trigger an append (RULE 49).
  Health health = Health::kHealthy;
  bool wants_repair = false;
  bool repair_requested = false;  // A repair snapshot was requested; SnapshotSent is pending.
  int repair_cooldown = 0;        // Ticks until the follower may get another repair snapshot.

  void CheckInvariants() const;

 private:
  State state_ = State::kProbe;
  Index match_ = 0;
  Index next_ = 1;
  bool probe_sent_ = false;
  // The follower rejected a pipelined append, and match_ has not advanced since.
  bool window_rejected_ = false;
  Index pending_snapshot_ = 0;  // The requested snapshot will be at this index or later.
  struct Unanswered {           // A non-empty append that is in flight.
    Index last = 0;
    uint64_t bytes = 0;
  };
  void ClearWindow();
  std::deque<Unanswered> window_;
  uint64_t window_bytes_ = 0;
};

}  // namespace kv::raft
