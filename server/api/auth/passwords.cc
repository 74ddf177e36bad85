#include "server/api/auth/passwords.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/numbers.h"
#include "base/password_hash.h"
#include "base/sha256.h"
#include "base/status.h"
#include "base/text.h"

namespace kv::auth {
namespace {

constexpr size_t kPasswordBytesMax = 72;
constexpr size_t kHashBytes = 60;
constexpr int kImportedCostMax = 14;  // A hash of this cost takes about a second.
constexpr size_t kRememberedMax = 50'000;

absl::Status WrongPassword() { return absl::UnauthenticatedError("wrong password"); }
absl::Status ClientLeft() { return absl::CancelledError("the client canceled the request"); }

// A bcrypt hash looks like "$2b$10$...", where 10 is the cost.
bool IsBcryptHash(const std::string& hash, int cost_max) {
  int cost = 0;
  return hash.size() == kHashBytes && hash.starts_with("$2") &&
         absl::SimpleAtoi(hash.substr(4, 2), &cost) && cost <= cost_max;
}

}  // namespace

absl::Status CheckPassword(std::string_view password) {
  if (password.size() > kPasswordBytesMax) {
    return absl::UnknownError("bcrypt: password length exceeds 72 bytes");  // This is etcd's text.
  }
  if (password.find('\0') == std::string_view::npos) return absl::OkStatus();
  return absl::InvalidArgumentError(
      "the password must not contain a NUL byte, because bcrypt would truncate it there");
}

absl::StatusOr<PasswordFile> ReadPasswordFile(const std::string& path, int cost,
                                              const Sources& sources) {
  ASSIGN_OR_RETURN(std::string text, sources.read_file(path));
  if (!text.starts_with(kPasswordHashPrefix)) {
    text.erase(text.find_last_not_of("\r\n") + 1);
    if (!text.empty() && CheckPassword(text).ok()) return PasswordFile{.text = text};
    return InvalidArgument("{} must contain a password of 1 to 72 bytes, with no NUL bytes", path);
  }
  const std::string hash(Trim(text).substr(kPasswordHashPrefix.size()));
  const int cost_max = std::max(cost, kImportedCostMax);
  if (IsBcryptHash(hash, cost_max)) return PasswordFile{.text = hash, .is_hash = true};
  return InvalidArgument("{} must contain a bcrypt hash with a cost of at most {} after \"{}\"",
                         path, cost_max, kPasswordHashPrefix);
}

PasswordHasher::PasswordHasher(Runtime* runtime, int cost, int threads, Sources sources)
    : cost_(cost),
      sources_(std::move(sources)),
      threads_(runtime->NewWorkQueue("bcrypt", threads)) {}

absl::Status PasswordHasher::CheckHash(const std::string& hash) const {
  const int cost_max = std::max(cost_, kImportedCostMax);
  if (IsBcryptHash(hash, cost_max)) return absl::OkStatus();
  return InvalidArgument(
      "hashedPassword must be a bcrypt hash in base64, with a cost of at most {}", cost_max);
}

absl::StatusOr<PasswordFile> PasswordHasher::ReadRootPassword(const std::string& path) const {
  return ReadPasswordFile(path, cost_);
}

void PasswordHasher::Hash(const api::Call& call, std::string password, Done done) {
  if (absl::Status valid = CheckPassword(password); !valid.ok()) return std::move(done)(valid);
  Add(call.connection, {std::move(password), {}, call.client_waits, std::move(done)});
}

void PasswordHasher::Verify(const api::Call& call, std::string_view user, std::string password,
                            std::string hash, Done done) {
  // Truncate as bcrypt does, so that longer passwords set under etcd 3.4 still work, as in etcd.
  password = password.substr(0, kPasswordBytesMax);
  if (!CheckPassword(password).ok()) return std::move(done)(WrongPassword());
  // If the user has no hash, verify against a bare salt. That takes just as long and always fails.
  if (hash.empty()) hash = NewBcryptSalt(cost_, sources_.secret());
  Add(call.connection, {std::move(password), std::move(hash), call.client_waits, std::move(done),
                        std::hash<std::string_view>()(user)});
}

bool PasswordHasher::MatchesCache(const Job& job) const {
  const auto cached = cache_.find(job.hash);
  return cached != cache_.end() &&
         ConstantTimeEquals(cached->second, Hmac(hmac_key_, job.hash + job.password));
}

// Completes the job immediately if its password is in the cache, and queues it otherwise.
void PasswordHasher::Add(const ConnectionId& from, Job job) {
  {
    const MutexLock lock(mutex_);
    const bool uses_cache =
        job.user && !cache_disabled_.contains(*job.user) && cache_.contains(job.hash);
    if (uses_cache && MatchesCache(job)) {
      Trust(from.client);
    } else {
      if (uses_cache) {
        // The password differs from the cached one, so it is probably a guess. Run bcrypt even if
        // the client disconnects, and bypass the user's cache until then, to keep guessing slow.
        job.client_waits = {};
        job.disabled_cache = true;
        cache_disabled_.insert(*job.user);
      }
      // Queue at cost 0, because the job may hit the cache. UpdatePenalty charges for real hashes.
      queue_.Push({.item = std::move(job), .from = from, .cost = 0});
      UpdatePenalty(from.client);
      return threads_->Post([this] { RunNext(); });
    }
  }
  std::move(job.done)(std::move(job.hash));
}

// A client's penalty is the number of hashes computed for it, plus its queued jobs unless it has
// sent a correct password before. This lets a legitimate client overtake a burst of guesses.
void PasswordHasher::UpdatePenalty(uint64_t client) {
  size_t work = trusted_.contains(client) ? 0 : queue_.SizeOf(client);
  if (const auto computed = hashes_computed_.find(client); computed != hashes_computed_.end()) {
    work += computed->second;
  }
  queue_.SetPenalty(client, work);
}

void PasswordHasher::Trust(uint64_t client) {
  if (trusted_.size() >= kRememberedMax) trusted_.clear();
  trusted_.insert(client);
}

void PasswordHasher::RunNext() {
  Job job;
  uint64_t client = 0;
  {
    const MutexLock lock(mutex_);
    if (queue_.empty()) return;  // An earlier RunNext dropped this task's job as abandoned.
    client = queue_.front().from.client;
    job = queue_.Pop();
    UpdatePenalty(client);
  }
  absl::StatusOr<std::string> result = Run(client, job);
  std::vector<Job> abandoned;
  {
    const MutexLock lock(mutex_);
    // Drop the jobs of clients that have left. Doing so after a wrong password is enough, because
    // only wrong passwords can back up the queue.
    if (absl::IsUnauthenticated(result.status())) {
      abandoned = queue_.RemoveIf([](const Job& each) { return !each.client_waits(); });
    }
    if (job.user && job.disabled_cache) cache_disabled_.erase(*job.user);
    if (job.user && result.ok()) Trust(client);
    if (queue_.empty() || hashes_computed_.size() >= kRememberedMax) hashes_computed_.clear();
    UpdatePenalty(client);
  }
  std::move(job.done)(std::move(result));
  for (Job& each : abandoned) std::move(each.done)(ClientLeft());
}

absl::StatusOr<std::string> PasswordHasher::Run(uint64_t client, const Job& job) {
  if (!job.client_waits()) return ClientLeft();
  {
    const MutexLock lock(mutex_);
    if (MatchesCache(job)) return job.hash;
    ++hashes_computed_[client];
  }
  std::string hash =
      Bcrypt(job.password, job.hash.empty() ? NewBcryptSalt(cost_, sources_.secret()) : job.hash);
  if (!job.hash.empty() && !ConstantTimeEquals(hash, job.hash)) return WrongPassword();
  const MutexLock lock(mutex_);
  if (cache_.size() >= kRememberedMax) cache_.clear();
  cache_[hash] = Hmac(hmac_key_, hash + job.password);
  return hash;
}

}  // namespace kv::auth
