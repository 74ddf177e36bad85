#include "server/api/services/common/waiting_calls.h"

#include <utility>
#include <vector>

#include "server/api/rpc/errors.h"

namespace kv::api {

void WaitingCalls::Add(std::shared_ptr<WaitingCall> call) {
  {
    const MutexLock lock(mutex_);
    if (!stopped_) {
      call->number_ = ++last_number_;
      calls_.emplace(last_number_, std::move(call));
      return;
    }
  }
  call->End(ToStatus(Error::kStopped));
}

void WaitingCalls::Remove(const std::shared_ptr<WaitingCall>& call) {
  const MutexLock lock(mutex_);
  calls_.erase(call->number_);
}

void WaitingCalls::EndWithoutLeader() {
  EndIf(&WaitingCall::needs_leader, ToStatus(Error::kNoLeader));
}

size_t WaitingCalls::EndStale(const absl::Status& status) {
  return EndIf(&WaitingCall::follows_changes, status);
}

size_t WaitingCalls::EndIf(bool (WaitingCall::*selects)() const, const absl::Status& status) {
  std::vector<std::shared_ptr<WaitingCall>> lost;
  {
    const MutexLock lock(mutex_);
    for (const auto& [number, call] : calls_) {
      if ((*call.*selects)()) lost.push_back(call);
    }
  }
  for (const auto& call : lost) call->End(status);
  return lost.size();
}

void WaitingCalls::Stop() {
  std::map<uint64_t, std::shared_ptr<WaitingCall>> calls;
  {
    const MutexLock lock(mutex_);
    stopped_ = true;
    calls.swap(calls_);
  }
  for (const auto& [number, call] : calls) call->End(ToStatus(Error::kStopped));
}

}  // namespace kv::api
