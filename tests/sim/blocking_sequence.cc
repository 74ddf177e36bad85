#include "tests/sim/blocking_sequence.h"

#include "base/check.h"

namespace kv::sim {
namespace {

constexpr size_t kSequenceStackBytes = size_t{512} << 10;
BlockingSequence* entered_sequence = nullptr;

}  // namespace

BlockingSequence::BlockingSequence(SimRuntime* runtime)
    : loop_(runtime, LoopKind::kWork, /*ordered=*/true, nullptr),
      stack_(new char[kSequenceStackBytes]) {
  getcontext(&inside_);
  inside_.uc_stack.ss_sp = stack_.get();
  inside_.uc_stack.ss_size = kSequenceStackBytes;
  makecontext(&inside_, RunTasks, 0);
}

void BlockingSequence::RunTasks() {
  BlockingSequence& self = *entered_sequence;
  while (true) {
    for (; !self.due_.empty(); self.due_.pop_front()) {
      if (!self.stopped_) std::move(self.due_.front())();
    }
    swapcontext(&self.inside_, &self.outside_);
  }
}

Loop::Task BlockingSequence::Queued(Task task) {
  return [this, task = std::move(task)]() mutable {
    due_.push_back(std::move(task));
    if (due_.size() == 1) Enter();
  };
}

void BlockingSequence::Enter() {
  KV_CHECK(entered_sequence == nullptr, "a task cannot wait for another sequence");
  entered_sequence = this;
  swapcontext(&outside_, &inside_);
  entered_sequence = nullptr;
}

bool BlockingSequence::Block(Time span) {
  KV_CHECK(entered_sequence != nullptr, "this loop must not wait for the object store");
  BlockingSequence& self = *entered_sequence;
  if (span > 0 && !self.stopped_) {
    self.loop_.PostAfter(absl::Nanoseconds(span), [&self] { self.Enter(); });
    swapcontext(&self.inside_, &self.outside_);
  }
  return !self.stopped_;
}

void BlockingSequence::Stop() {
  stopped_ = true;
  loop_.Stop();
  if (!due_.empty()) Enter();
}

}  // namespace kv::sim
