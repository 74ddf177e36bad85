#include "server/runtime/turn.h"

#include <algorithm>
#include <utility>

namespace kv {
namespace {

// Loops that post to each other could keep the thread from its own work.
constexpr int kRoundsMax = 4;

thread_local Turn* current = nullptr;

}  // namespace

void LoopMutex::Lock() {
  wanted_.store(true, std::memory_order_relaxed);
  mutex_.lock();
  wanted_.store(false, std::memory_order_relaxed);
  owner_.store(Self(), std::memory_order_relaxed);
}

bool LoopMutex::TryLock() {
  if (is_mine() || wanted_.load(std::memory_order_relaxed) || !mutex_.try_lock()) return false;
  owner_.store(Self(), std::memory_order_relaxed);
  return true;
}

void LoopMutex::Unlock() {
  owner_.store({}, std::memory_order_relaxed);
  mutex_.unlock();
}

Turn::Turn() : first_(current == nullptr) {
  if (first_) current = this;
}

Turn::~Turn() {
  if (!first_) return;
  Finish();
  current = nullptr;
}

void Turn::Finish() {
  for (int round = 0; !owed_.empty(); ++round) {
    for (const auto& loop : std::exchange(owed_, {})) {
      if (round < kRoundsMax) {
        loop->RunOrWake();
      } else {
        loop->Wake();
      }
    }
  }
}

bool Turn::Owe(const std::shared_ptr<NimbleLoop>& loop) {
  if (current == nullptr) return false;
  std::vector<std::shared_ptr<NimbleLoop>>& owed = current->owed_;
  if (std::ranges::find(owed, loop) == owed.end()) owed.push_back(loop);
  return true;
}

}  // namespace kv
