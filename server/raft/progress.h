// The leader's view of one follower: how much of the log it has, and what may be sent to it now.
//
//            accepted                       too far behind the log
//   PROBE ───────────────▶ REPLICATE    PROBE ───────────────▶ SNAPSHOT
//     ▲    rejected, lost ◀┘              ▲    sent or failed ◀┘
//
// PROBE sends one append and waits for any message from the follower before the next. REPLICATE
// sends appends without waiting for replies, up to a window of appends and bytes. SNAPSHOT sends
// nothing until the shell reports the end of the transfer.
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

  // Invariant: match < next.
  explicit Progress(Index next) : next_(next) {}

  State state() const { return state_; }
  Index match() const { return match_; }  // Its log equals the leader's through here, durably.
  Index next() const { return next_; }    // The next entry to send.
  size_t in_flight() const { return window_.size(); }

  // Returns whether an append with entries may be sent, given the window. An empty one always may.
  bool MaySend(size_t appends_max, uint64_t bytes_max) const;

  // An append of entries [next, last] was sent; last == next - 1 for an empty one. Its entries have
  // so many bytes.
  void Sent(Index last, uint64_t bytes);
  // Returns whether match() grew. It never shrinks.
  bool Accepted(Index match);
  // The follower does not have `rejected`: continue at `next`. Returns false if the reply is
  // outdated.
  bool Rejected(Index rejected, Index next);
  void BecomeProbe();
  void BecomeSnapshot(Index floor);
  // The transfer ended: probe after `at`, or after match() if it failed (`at` 0).
  void SnapshotEnded(Index at);
  void HeardFrom();  // The follower sent a message: a probe may be repeated.

  // The follower may soon need the entries after this index.
  Index wanted() const { return state_ == State::kSnapshot ? floor_ : match_; }

  bool active = true;       // It sent a message since the last quorum check.
  bool was_active = false;  // It sent a message between the two last quorum checks.
  bool responsive = false;  // It sent a message since it was last reported unreachable.
  Flow flow = Flow::kOpen;
  ReadRound round = 0;       // The latest read round that it acknowledged.
  bool asked_first = false;  // It confirmed the last round for reads, so the next one goes to it.
  Index commit_told = 0;     // The latest commit index that was sent to it.
  bool append_due = false;   // Send it an append, even an empty one.
  bool fetching = false;     // Entries for it are being read from the backlog.
  bool recovering = false;   // It needs a snapshot or the backlog: it has not reached the log yet.
  bool nudge = true;         // Its next heartbeat reply gets an append if it is behind or probed.
  Health health = Health::kSound;
  bool wants_repair = false;
  bool repair_requested = false;  // The shell has not reported the end of that snapshot yet.
  int repair_rest = 0;            // Ticks until it may get another snapshot for a repair.

  void CheckInvariants() const;

 private:
  State state_ = State::kProbe;
  Index match_ = 0;
  Index next_ = 1;
  bool probe_sent_ = false;
  Index floor_ = 0;    // The least index of the requested snapshot.
  struct Unanswered {  // An append with entries.
    Index last = 0;
    uint64_t bytes = 0;
  };
  void ClearWindow();
  std::deque<Unanswered> window_;
  uint64_t window_bytes_ = 0;
};

}  // namespace kv::raft
