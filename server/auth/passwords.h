// Hashes and checks passwords with bcrypt, on threads of their own. Thread-safe.
//
// A hash takes about 80 ms. So client addresses take turns, and so do the connections of one
// address. A password that was right before is recognized by a keyed hash in memory. That shortcut
// is closed to a client that is already waiting, or it could try passwords at the speed of the
// network.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <string_view>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "server/http/call_context.h"
#include "server/replica/runtime.h"
#include "storage/mutex.h"

namespace kv::auth {

// Refuses what bcrypt would cut off.
absl::Status CheckPassword(std::string_view password);

class Passwords {
 public:
  Passwords(Runtime* runtime, int cost, int threads);
  ~Passwords() { threads_->Stop(); }

  // Refuses a text that is no bcrypt hash, or one that would take far too long to check.
  absl::Status CheckHash(const std::string& hash) const;

  // `done` runs once, on any thread. RESOURCE_EXHAUSTED: too many calls of this client are waiting.
  // CANCELLED: the client has left.
  using Done = absl::AnyInvocable<void(absl::StatusOr<std::string> hash) &&>;
  void Hash(const api::Call& call, std::string password, Done done);
  // UNAUTHENTICATED: the password is wrong. That takes as long if `hash` is empty, so the time does
  // not tell which users exist.
  void Verify(const api::Call& call, std::string password, std::string hash, Done done);

 private:
  struct Job {
    std::string password;
    std::string hash;  // To verify. Empty: make one.
    api::ClientWaits client_waits;
    Done done;
  };
  struct Address {
    std::map<const void*, std::deque<Job>> connections;  // Those with jobs that have not begun.
    std::deque<const void*> turns;
    size_t jobs = 0;
  };

  void Add(const api::ConnectionId& client, Job job);
  void RunNext();
  absl::StatusOr<std::string> Run(const Job& job);
  bool WasRight(const Job& job) const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const int cost_;
  const std::string key_;
  Mutex mutex_;
  std::map<uint64_t, Address> addresses_ ABSL_GUARDED_BY(mutex_);
  std::deque<uint64_t> turns_ ABSL_GUARDED_BY(mutex_);
  // By bcrypt hash: the keyed hash of its password.
  std::map<std::string, std::string> right_ ABSL_GUARDED_BY(mutex_);
  const std::unique_ptr<Loop> threads_;
};

}  // namespace kv::auth
