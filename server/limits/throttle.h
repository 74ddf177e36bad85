// Lets expensive commands of clients take turns.
//
// All members apply the log in order, so a command waits for all those before it. Some commands are
// short but take long to apply, and one client can send thousands of them at once. This class
// admits only a few of them to the log at a time. The commands of other clients then wait for a few
// of them at most.
//
// A command that costs C bytes begins after at most C bytes of later commands, counted from the
// previous one of the same connection. So cheap ones overtake expensive ones, none waits for ever,
// and a client with a thousand commands delays mostly itself. It is also the one that loses
// commands when the queue is full.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <utility>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "base/mutex.h"
#include "server/http/call_context.h"

namespace kv::api {

// Thread-safe. Must outlive all turns.
class Throttle {
 public:
  // The cost of commands that may be in the log and not applied at the same time. See Take.
  static constexpr uint64_t kCostMax = uint64_t{4} << 20;
  // Limits of the queue, and of the memory for its commands.
  static constexpr size_t kWaitingMax = 1000;
  static constexpr size_t kWaitingBytesMax = size_t{32} << 20;

  // The turn ends when the last copy is destroyed.
  using Turn = std::shared_ptr<void>;
  // Called once, from any thread. Without a turn, the queue is full and the command is refused.
  using Begin = absl::AnyInvocable<void(Turn) &&>;

  // Calls `begin` when it is the command's turn, possibly at once. `cost` is the expected work of
  // each member, in bytes that it writes. A command above kCostMax has its turn alone. `bytes` is
  // the memory that the command takes while it waits.
  void Take(const ConnectionId& connection, uint64_t cost, size_t bytes, Begin begin);

  size_t waiting() const;

 private:
  struct Waiting {
    ConnectionId connection;
    uint64_t cost = 0;
    size_t bytes = 0;
    Begin begin;
  };
  // By the cost of all commands that had begun when the command came, or the place of the previous
  // one of the connection if that is later, and its own cost.
  using Queue = std::multimap<uint64_t, Waiting>;

  Begin Remove(Queue::iterator command) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void BeginWaiting();
  void End(uint64_t cost);

  mutable Mutex mutex_;
  Queue queue_ ABSL_GUARDED_BY(mutex_);
  // The last place in the queue and the number of commands of each connection that waits.
  std::map<ConnectionId, std::pair<uint64_t, size_t>> last_ ABSL_GUARDED_BY(mutex_);
  size_t queue_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
  uint64_t begun_cost_ ABSL_GUARDED_BY(mutex_) = 0;    // Of all commands so far.
  uint64_t running_cost_ ABSL_GUARDED_BY(mutex_) = 0;  // Of those whose turn has not ended.
  // A thread is in BeginWaiting and will look at the queue again. A turn may end before `begin`
  // returns, and must not begin the next one from there: the stack would grow with the queue.
  bool beginning_ ABSL_GUARDED_BY(mutex_) = false;
};

}  // namespace kv::api
