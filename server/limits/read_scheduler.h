// The threads for reads that may take long, such as lists and hashes of all keys.
//
// Connections take turns, so that a client with many or long reads does not keep others waiting. A
// read runs for 10 ms. Then, if other reads wait, it pauses until its next turn. A paused read
// keeps its thread and what it has read so far, so only a few may have begun. If a new read needs a
// thread, a paused read ends: the oldest one of the client address that has the most.
#pragma once

#include <condition_variable>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>

#include "absl/base/thread_annotations.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "server/http/call_context.h"
#include "server/runtime/runtime.h"

namespace kv::api {

// Thread-safe. All reads must have ended before it is destroyed.
class ReadScheduler {
 public:
  // At most `running_max` reads run at the same time. Four times as many may have begun.
  ReadScheduler(Runtime* runtime, int running_max);

  // Runs `read` when it is the turn of the connection. Returns false, and drops the read, if too
  // many reads wait and this connection has more than its share of them.
  bool Post(const ConnectionId& connection, Loop::Task read);

  // A read calls this every few milliseconds. It blocks while it is the turn of other reads. If it
  // returns false, the read must end. On threads of others it does nothing and returns true.
  static bool Continue();

 private:
  struct Read {  // A read that has begun. On the stack of its thread.
    ReadScheduler* turns = nullptr;
    uint64_t address = 0;        // Of the client.
    uint64_t number = 0;         // In the order in which reads began.
    absl::Duration turn_begins;  // Uptime.
    bool paused = false;
    bool ended = false;  // Others have its place now.
    std::condition_variable wake;
  };
  struct Turn {  // A new read or a paused one.
    ConnectionId connection;
    Loop::Task read = nullptr;
    Read* paused = nullptr;
  };
  struct Connection {
    int open = 0;  // Reads that have begun or are in turns_: running_max_ at most.
    std::deque<Loop::Task> waiting;
  };

  void GiveTurns() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void EndOldest() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Run(Turn turn);
  bool Pause(Read& read);

  static thread_local Read* current;

  Runtime* const runtime_;
  const int running_max_;
  const int begun_max_;

  Mutex mutex_;
  std::map<ConnectionId, Connection> connections_ ABSL_GUARDED_BY(mutex_);  // With open reads.
  std::deque<Turn> turns_ ABSL_GUARDED_BY(mutex_);
  size_t waiting_ ABSL_GUARDED_BY(mutex_) = 0;  // Of all connections.
  int running_ ABSL_GUARDED_BY(mutex_) = 0;
  int begun_ ABSL_GUARDED_BY(mutex_) = 0;  // Running or paused.
  uint64_t last_number_ ABSL_GUARDED_BY(mutex_) = 0;

  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::api
