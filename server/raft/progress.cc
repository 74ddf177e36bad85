#include "server/raft/progress.h"

#include <algorithm>

#include "base/check.h"
#include "base/coverage.h"

namespace kv::raft {

bool Progress::MaySend(size_t appends_max, uint64_t bytes_max) const {
  switch (state_) {
    case State::kProbe:
      return !probe_sent_;
    case State::kReplicate:
      return window_.size() < appends_max && window_bytes_ < bytes_max;
    case State::kSnapshot:
      break;
  }
  return false;
}

void Progress::Sent(Index last, uint64_t bytes) {
  KV_CHECK(state_ != State::kSnapshot && last + 1 >= next_);
  if (state_ == State::kProbe) {
    probe_sent_ = true;
    return;
  }
  if (last < next_) return;
  next_ = last + 1;
  window_.push_back({.last = last, .bytes = bytes});
  window_bytes_ += bytes;
}

bool Progress::Accepted(Index match) {
  const bool advanced = match > match_;
  if (!advanced) COVER("raft.acknowledged_again");
  match_ = std::max(match_, match);
  next_ = std::max(next_, match_ + 1);
  while (!window_.empty() && window_.front().last <= match) {
    window_bytes_ -= window_.front().bytes;
    window_.pop_front();
  }
  if (advanced) window_rejected_ = false;
  // A stale or duplicate acknowledgement must not end probing. Otherwise each one would make the
  // leader resend all unacknowledged entries.
  const bool probe_done = state_ == State::kProbe && match == match_ && !window_rejected_;
  const bool snapshot_done = state_ == State::kSnapshot && match_ >= pending_snapshot_;
  if (probe_done || snapshot_done) {
    state_ = State::kReplicate;
    next_ = match_ + 1;
    ClearWindow();
    probe_sent_ = false;
  }
  return advanced;
}

bool Progress::Rejected(Index rejected, Index next) {
  if (state_ == State::kSnapshot || rejected <= match_) {
    COVER("raft.late_rejection");
    return false;
  }
  // Ignore the rejection unless it answers the current probe or an append that is still in flight.
  if (state_ == State::kProbe && rejected != next_ - 1) return false;
  if (state_ == State::kReplicate && rejected >= next_) return false;
  if (state_ == State::kReplicate) window_rejected_ = true;
  BecomeProbe();
  next_ = std::clamp(next, match_ + 1, rejected);
  return true;
}

void Progress::BecomeProbe() {
  if (state_ == State::kReplicate) next_ = match_ + 1;
  state_ = State::kProbe;
  probe_sent_ = false;
  ClearWindow();
}

void Progress::BecomeSnapshot(Index min_index) {
  state_ = State::kSnapshot;
  pending_snapshot_ = min_index;
  catching_up = true;
  ClearWindow();
  probe_sent_ = false;
}

void Progress::SnapshotEnded(Index at) {
  if (state_ != State::kSnapshot) return;
  state_ = State::kProbe;
  next_ = std::max(match_, at) + 1;
  probe_sent_ = true;
}

void Progress::ClearWindow() {
  window_.clear();
  window_bytes_ = 0;
}

void Progress::HeardFrom() {
  if (probe_sent_) COVER("raft.repeat_probe");
  probe_sent_ = false;
}

void Progress::CheckInvariants() const {
  KV_CHECK(match_ < next_);
  KV_CHECK(state_ == State::kReplicate || window_.empty());
  KV_CHECK(state_ == State::kProbe || !probe_sent_);
  KV_CHECK(std::ranges::is_sorted(window_, {}, &Unanswered::last));
  KV_CHECK(window_.empty() || (window_.front().last > match_ && window_.back().last < next_));
  KV_CHECK(!window_.empty() || window_bytes_ == 0);
}

}  // namespace kv::raft
