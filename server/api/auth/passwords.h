// Hashes and checks passwords with bcrypt, on a work queue. Thread-safe.
//
// A hash takes about 80 ms, so jobs wait in a FairQueue that favors the client that has caused the
// least work. The queue needs no limit, because waiting calls count against the memory budget.
//
// Correct passwords are cached as HMACs and then accepted without bcrypt. This would let an
// attacker guess quickly by treating any delay as a wrong guess, so a cache miss disables the cache
// for that user until bcrypt has finished. Each guess therefore still costs a full hash.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "base/mutex.h"
#include "base/runtime/fair_queue.h"
#include "base/runtime/runtime.h"
#include "server/api/auth/secrets.h"
#include "server/net/http/call_context.h"

namespace kv::auth {

// Rejects a password that bcrypt would truncate.
absl::Status CheckPassword(std::string_view password);

// The content of a password file: a password, or its hash (base/password_hash.h).
struct PasswordFile {
  std::string text;  // Without the trailing newline or the hash prefix.
  bool is_hash = false;
};
// Reads a password file. `cost` is the value of --bcrypt-cost; a hash with a much higher cost is
// rejected, because it would be too slow to check.
absl::StatusOr<PasswordFile> ReadPasswordFile(const std::string& path, int cost,
                                              const Sources& sources = {});

class PasswordHasher {
 public:
  PasswordHasher(Runtime* runtime, int cost, int threads, Sources sources = {});
  ~PasswordHasher() { threads_->Stop(); }

  // Rejects anything but a bcrypt hash, and hashes whose cost is far too high.
  absl::Status CheckHash(const std::string& hash) const;
  absl::StatusOr<PasswordFile> ReadRootPassword(const std::string& path) const;

  // `done` runs once, on any thread. It gets CANCELLED if the client has left.
  using Done = absl::AnyInvocable<void(absl::StatusOr<std::string> hash) &&>;
  void Hash(const api::Call& call, std::string password, Done done);
  // Fails with UNAUTHENTICATED if the password is wrong. For an unknown user, pass an empty `hash`:
  // it fails just as slowly, so the timing does not reveal which users exist.
  void Verify(const api::Call& call, std::string_view user, std::string password, std::string hash,
              Done done);

 private:
  struct Job {
    std::string password;
    std::string hash;  // The hash to verify against. If it is empty, the job computes a new hash.
    api::ClientWaits client_waits;
    Done done;
    std::optional<size_t> user = {};  // A hash of the user name. Set only by Verify.
    bool disabled_cache = false;      // Whether this job added `user` to `cache_disabled_`.
  };

  void Add(const ConnectionId& from, Job job);
  void RunNext();
  absl::StatusOr<std::string> Run(uint64_t client, const Job& job);
  void UpdatePenalty(uint64_t client) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  void Trust(uint64_t client) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);
  bool MatchesCache(const Job& job) const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const int cost_;
  const Sources sources_;
  const std::string hmac_key_ = sources_.secret();
  Mutex mutex_;
  FairQueue<Job> queue_ ABSL_GUARDED_BY(mutex_);
  // How many hashes were computed for each client since the queue was last empty.
  std::map<uint64_t, size_t> hashes_computed_ ABSL_GUARDED_BY(mutex_);
  std::set<uint64_t> trusted_ ABSL_GUARDED_BY(mutex_);  // Clients that sent a correct password.
  // The users (as in Job::user) whose logins currently bypass the cache.
  std::set<size_t> cache_disabled_ ABSL_GUARDED_BY(mutex_);
  // The cache of correct passwords: maps a bcrypt hash to the HMAC of that hash and its password.
  std::map<std::string, std::string> cache_ ABSL_GUARDED_BY(mutex_);
  const std::unique_ptr<Executor> threads_;
};

}  // namespace kv::auth
