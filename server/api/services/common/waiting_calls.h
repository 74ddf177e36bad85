// Tracks calls that can wait indefinitely, such as locks and watches, so that they can be ended on
// shutdown or when the leader is lost.
#pragma once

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
  void Stop();

 private:
  Mutex mutex_;
  bool stopped_ ABSL_GUARDED_BY(mutex_) = false;
  uint64_t last_number_ ABSL_GUARDED_BY(mutex_) = 0;
  std::map<uint64_t, std::shared_ptr<WaitingCall>> calls_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::api
