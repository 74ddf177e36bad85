#include "tests/sim/scheduler.h"

#include <algorithm>

#include "base/check.h"
#include "tests/sim/blocking_sequence.h"

namespace kv::sim {
namespace {

LoopKind KindOf(std::string_view name) {
  if (name == "kvd-raft") return LoopKind::kRaft;
  if (name == "kvd-log") return LoopKind::kLog;
  if (name == "kvd-apply") return LoopKind::kApply;
  if (name == "node") return LoopKind::kNode;
  if (name == "kvd-flush" || name == "kvd-copy" || name == "kvd-backlog" ||
      name == "machine-work") {
    return LoopKind::kFiles;
  }
  return LoopKind::kWork;
}

}  // namespace

Scheduler::~Scheduler() {
  // Destroying a task may post another one.
  while (!heap_.empty()) {
    std::vector<Key> dropped = std::exchange(heap_, {});
    for (const Key& key : dropped) {
      if (slots_[key.slot].ticket == key.ticket) Remove(key.slot);
    }
  }
}

Time Scheduler::Draw(const Delay& delay) {
  const uint64_t bits = chance_.Next();
  Time drawn = delay.least +
               static_cast<Time>((bits & 0xffffffff) % (static_cast<uint64_t>(delay.spread) + 1));
  if (delay.tail_permille > 0 && (bits >> 32) % 1000 < delay.tail_permille) {
    drawn += static_cast<Time>(chance_.Below(static_cast<uint64_t>(delay.tail) + 1));
  }
  return drawn;
}

void Scheduler::Note(uint64_t value) {
  uint64_t mixed = (digest_ ^ value) + 0x9e3779b97f4a7c15;
  mixed = (mixed ^ (mixed >> 30)) * 0xbf58476d1ce4e5b9;
  digest_ = mixed ^ (mixed >> 31);
}

void Scheduler::Push(Time when, uint32_t slot) {
  slots_[slot].ticket = ++tickets_;
  heap_.push_back({.when = when, .ticket = tickets_, .slot = slot});
  std::push_heap(heap_.begin(), heap_.end());
}

uint32_t Scheduler::Insert(Time when, Loop::Task&& task, SimLoop* loop) {
  ++work_;
  uint32_t at = 0;
  if (free_.empty()) {
    at = static_cast<uint32_t>(slots_.size());
    slots_.emplace_back();
  } else {
    at = free_.back();
    free_.pop_back();
  }
  Slot& slot = slots_[at];
  slot.task = std::move(task);
  slot.loop = loop;
  slot.before = slot.after = kNone;
  if (loop != nullptr) {
    slot.after = loop->first_slot_;
    if (slot.after != kNone) slots_[slot.after].before = at;
    loop->first_slot_ = at;
  }
  Push(when, at);
  return at;
}

Loop::Task Scheduler::Remove(uint32_t at) {
  Slot& slot = slots_[at];
  if (slot.loop != nullptr) {
    if (slot.before != kNone) {
      slots_[slot.before].after = slot.after;
    } else {
      slot.loop->first_slot_ = slot.after;
    }
    if (slot.after != kNone) slots_[slot.after].before = slot.before;
  }
  Loop::Task task = std::move(slot.task);
  slot.task = nullptr;
  slot.loop = nullptr;
  slot.ticket = 0;
  free_.push_back(at);
  return task;
}

void Scheduler::At(Time when, Loop::Task task) {
  Insert(std::max(when, now_), std::move(task), nullptr);
}

bool Scheduler::RunOne() {
  for (;;) {
    const bool due = !heap_.empty() && heap_.front().when <= now_;
    if (!due && !chain_.empty()) {
      RunChain();
      return true;
    }
    if (heap_.empty()) return false;
    std::pop_heap(heap_.begin(), heap_.end());
    const Key next = heap_.back();
    heap_.pop_back();
    if (slots_[next.slot].ticket != next.ticket) continue;
    SimLoop* const loop = slots_[next.slot].loop;
    if (loop != nullptr && loop->held()) {
      loop->waiting_.emplace_back(next.slot, next.ticket);
      continue;
    }
    now_ = std::max(now_, next.when);
    Run(loop, Remove(next.slot));
    return true;
  }
}

void Scheduler::Run(SimLoop* loop, Loop::Task&& task) {
  ++events_;
  work_ = 0;
  Note(static_cast<uint64_t>(now_) ^ (uint64_t{loop == nullptr ? 0 : loop->ordinal_} << 48));
  SimLoop* const before = std::exchange(current_, loop);
  try {
    if (task != nullptr) {
      std::move(task)();
      task = nullptr;
      if (loop != nullptr && loop->after_batch_) loop->EndBatchLater();
    } else {
      loop->batch_ends_ = false;
      loop->after_batch_();
    }
  } catch (const ProcessExit& exit) {
    KV_CHECK(loop != nullptr, "only a task of a loop can exit its process: " + exit.reason);
    current_ = before;
    loop->runtime().Pause();
    return exit_observer_(*loop, exit.reason);
  }
  current_ = before;
  // `loop` still exists: loops end only in events that belong to no loop.
  if (loop != nullptr && observer_) observer_(*loop);
}

void Scheduler::RunChain() {
  for (size_t next = 0; next < chain_.size(); ++next) {
    SimLoop* const loop = std::exchange(chain_[next].loop, nullptr);
    if (loop == nullptr) continue;
    Loop::Task task = std::move(chain_[next].task);
    if (loop->held()) {
      loop->last_ = now_;
      loop->Enqueue(now_, std::move(task));
    } else {
      Run(loop, std::move(task));
    }
  }
  chain_.clear();
}

void Scheduler::RunFor(Time duration) {
  const Time end = now_ + duration;
  // An event marks the end. Looking at the next event's time would have to skip cancelled ones.
  bool over = false;
  At(end, [&over] { over = true; });
  while (!over) RunOne();
}

bool Scheduler::RunUntil(const std::function<bool()>& happened, Time limit) {
  auto over = std::make_shared<bool>(false);
  At(now_ + limit, [over] { *over = true; });
  while (!happened()) {
    if (*over) return false;
    RunOne();
  }
  return true;
}

SimLoop::SimLoop(SimRuntime* runtime, LoopKind kind, bool ordered,
                 std::function<void()> after_batch)
    : runtime_(runtime),
      scheduler_(runtime->scheduler_),
      kind_(kind),
      ordered_(ordered),
      after_batch_(std::move(after_batch)),
      ordinal_(++runtime->scheduler_->loops_) {
  runtime_->loops_.push_back(this);
}

void SimLoop::Stop() {
  if (gone_) return;
  gone_ = true;
  while (first_slot_ != Scheduler::kNone) scheduler_->Remove(first_slot_);
  for (size_t i = 0; i < scheduler_->chain_.size(); ++i) {
    if (scheduler_->chain_[i].loop != this) continue;
    scheduler_->chain_[i].loop = nullptr;
    const Task dropped = std::move(scheduler_->chain_[i].task);
  }
  std::erase(runtime_->loops_, this);
}

bool SimLoop::held() const { return runtime_->paused_ || runtime_->held(kind_); }

void SimLoop::Enqueue(Time when, Task&& task) { scheduler_->Insert(when, std::move(task), this); }

// An idle loop may run a task immediately, if nothing that was posted earlier still waits.
bool SimLoop::TakesAtOnce() {
  const bool may = ordered_ && last_ < scheduler_->now() && !held() &&
                   scheduler_->chain_.size() < Scheduler::kChainMax;
  return may && scheduler_->Permille(runtime_->delay(kind_).at_once_permille);
}

void SimLoop::Post(Task task) {
  if (!gone_) Take(std::move(task), TakesAtOnce());
}

// Schedules the end of the batch after the task that has just run: immediately, or later so that
// more tasks can queue up before it.
void SimLoop::EndBatchLater() {
  if (batch_ends_) return;
  batch_ends_ = true;
  Take(nullptr, TakesAtOnce());
}

void SimLoop::Take(Task&& task, bool at_once) {
  if (at_once) {
    scheduler_->AddWork(1);
    scheduler_->chain_.emplace_back(this, std::move(task));
    return;
  }
  Time when = scheduler_->now() + scheduler_->Draw(runtime_->delay(kind_));
  if (ordered_) when = last_ = std::max(when, last_ + 1);
  Enqueue(when, std::move(task));
}

void SimLoop::PostAfter(absl::Duration delay, Task task) {
  if (gone_) return;
  const Time nominal = absl::ToInt64Nanoseconds(delay);
  const Time due = nominal / runtime_->rate_permille_ * 1000;
  Enqueue(scheduler_->now() + due + scheduler_->Draw(runtime_->delay(kind_)), std::move(task));
}

void SimLoop::AssertCurrent() const {
  KV_CHECK(!ordered_ || scheduler_->current_ == this, "called on the wrong loop");
}

void SimLoop::Resume() {
  Time when = scheduler_->now();
  for (const auto& [slot, ticket] : std::exchange(waiting_, {})) {
    if (scheduler_->slots_[slot].ticket == ticket) scheduler_->Push(++when, slot);
  }
  last_ = std::max(last_, when);
}

absl::Duration SimRuntime::Uptime() {
  const Time passed = scheduler_->now() - rate_since_;
  return absl::Nanoseconds(uptime_then_ + passed / 1000 * rate_permille_);
}

std::unique_ptr<Loop> SimRuntime::NewLoop(std::string_view name, LoopOptions options) {
  return std::make_unique<SimLoop>(this, KindOf(name), /*ordered=*/true,
                                   std::move(options.after_batch));
}

std::unique_ptr<Loop> SimRuntime::NewSequence(std::string_view name) {
  const bool uses_object_store = name == "uploader" || name == "bases" || name == "backup-survey";
  return uses_object_store ? std::make_unique<BlockingSequence>(this) : NewLoop(name);
}

std::unique_ptr<Executor> SimRuntime::NewWorkQueue(std::string_view name, int) {
  return std::make_unique<SimLoop>(this, KindOf(name), /*ordered=*/false, nullptr);
}

void SimRuntime::SetClockRate(int64_t permille) {
  uptime_then_ = absl::ToInt64Nanoseconds(Uptime());
  rate_since_ = scheduler_->now();
  rate_permille_ = permille;
  scheduler_->fastest_clock_ = std::max(scheduler_->fastest_clock_, permille);
}

void SimRuntime::ResumeLoops() {
  for (SimLoop* loop : loops_) {
    if (!loop->held()) loop->Resume();
  }
}

void SimRuntime::Pause() { paused_ = true; }

void SimRuntime::Continue() {
  paused_ = false;
  ResumeLoops();
}

void SimRuntime::Hold(LoopKind kind) { held_[static_cast<size_t>(kind)] = true; }

void SimRuntime::Release(LoopKind kind) {
  held_[static_cast<size_t>(kind)] = false;
  ResumeLoops();
}

}  // namespace kv::sim
