// Tracks calls that can wait indefinitely, such as locks and watches, so that they can be ended on
// shutdown, when the leader is lost, or when this member falls behind.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "base/mutex.h"

namespace kv::api {

class WaitingCall {
 public:
  explicit WaitingCall(bool needs_leader) : needs_leader_(needs_leader) {}
  virtual ~WaitingCall() = default;
  // Responds with `status`, unless the call has already responded, and stops waiting.
  virtual void End(absl::Status status) = 0;
  // Whether the client asked to end the call when there is no leader (`hasleader`).
  bool needs_leader() const { return needs_leader_; }
  // Whether the call waits for changes to keys, and so goes stale if this member can't apply them.
  virtual bool follows_changes() const { return false; }

 private:
  friend class WaitingCalls;

  const bool needs_leader_;
  uint64_t number_ = 0;  // Guarded by the mutex of WaitingCalls.
};

// Thread-safe. Ends calls in the order in which they were added.
class WaitingCalls {
 public:
  // If Stop was already called, Add ends the call at once.
  void Add(std::shared_ptr<WaitingCall> call);
  void Remove(const std::shared_ptr<WaitingCall>& call);
  void EndWithoutLeader();  // Ends the calls that need a leader.
  // Ends the calls that follow changes, and returns how many there were.
  size_t EndStale(const absl::Status& status);
  void Stop();

 private:
  size_t EndIf(bool (WaitingCall::*selects)() const, const absl::Status& status);

  Mutex mutex_;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  uint64_t last_number_ ABSL_GUARDED_BY(mutex_) = 0;
  std::map<uint64_t, std::shared_ptr<WaitingCall>> calls_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::api
