#include "server/replica/raft_loop.h"

#include "base/coverage.h"

namespace kv {
namespace {

// Limits for one RunSomeAnswers call. They are small, because the call delays heartbeats and votes.
constexpr absl::Duration kAnswerTimeMax = absl::Milliseconds(2);
constexpr size_t kAnswersMax = 1024;
// The shortest delay of WakeUpAt. It prevents a busy loop if a timer fires early.
constexpr absl::Duration kWakeUpDelayMin = absl::Milliseconds(1);

}  // namespace

RaftLoop::RaftLoop(Runtime& runtime, const raft::Core& core, std::function<void()> after_batch)
    : runtime_(runtime),
      core_(core),
      loop_(runtime.NewLoop("kvd-raft", {.after_batch = UnlessClosed(std::move(after_batch)),
                                         .polls = true,
                                         .runs_inline = true})) {
  handle_->Open(loop_.get());
}

void RaftLoop::Stop() {
  handle_->Close();
  loop_->Stop();
  answers_.clear();
  parked_.clear();
}

void RaftLoop::WakeUp() {
  loop_->Post([] {});
}

// Sets a new timer only if no existing one fires by `due`, so that many requests share one timer.
// Timers are never cancelled.
void RaftLoop::WakeUpAt(absl::Duration due) {
  if (wake_up_at_ <= due) return;
  wake_up_at_ = due;
  loop_->PostAfter(std::max(TimeLeft(due), kWakeUpDelayMin), [this, due] {
    if (wake_up_at_ == due) wake_up_at_ = absl::InfiniteDuration();
  });
}

void RaftLoop::OnApplied() {
  while (!parked_.empty() && parked_.begin()->first <= core_.applied()) {
    Answer(/*requests=*/1, std::move(parked_.begin()->second.answer));
    parked_.erase(parked_.begin());
  }
}

void RaftLoop::OnTick() {
  const absl::Duration now = Now();
  for (auto& [index, parked] : parked_) {
    if (parked.deadline > now) continue;
    COVER("replica.parked_answer_at_its_deadline");
    Answer(/*requests=*/1, std::move(parked.answer));
  }
  std::erase_if(parked_, [now](const auto& parked) { return parked.second.deadline <= now; });
}

void RaftLoop::RunSomeAnswers() {
  if (answers_.empty()) return;
  const absl::Duration until = Now() + kAnswerTimeMax;
  size_t answered = 0;
  do {
    answered += answers_.front().first;
    std::move(answers_.front().second)();
    answers_.pop_front();
  } while (!answers_.empty() && answered + answers_.front().first <= kAnswersMax && Now() < until);
  answers_delayed_.store(!answers_.empty(), std::memory_order_relaxed);
  if (!answers_.empty()) WakeUp();
}

void RaftLoop::Close() {
  closed_ = true;
  for (auto& [requests, answer] : std::exchange(answers_, {})) std::move(answer)();
  for (auto& [index, parked] : std::exchange(parked_, {})) std::move(parked.answer)();
}

}  // namespace kv
