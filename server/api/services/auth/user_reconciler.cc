#include "server/api/services/auth/user_reconciler.h"

#include <fmt/ranges.h>
#include <spdlog/spdlog.h>

#include <algorithm>
#include <functional>
#include <set>

#include "base/log_limit.h"
#include "base/new_password.h"
#include "base/wildcard_hint.h"
#include "proto/internal/report.pb.h"
#include "server/api/rpc/errors.h"
#include "server/kv/kv_store.h"
#include "server/replica/forward.h"
#include "server/replica/peer_poll.h"
#include "server/replica/serve_on_loop.h"

namespace kv::api {
namespace {

using kvd::internal::UsersCheckRequest;
using kvd::internal::UsersCheckResponse;

constexpr char kUsersCheckCall[] = "users-check";
constexpr absl::Duration kUsersFilePollInterval = absl::Seconds(1);
// How long the readiness probe waits for the users in --auth-users-file to be created. The wait is
// limited so that a bad file can't block a rollout.
constexpr absl::Duration kUsersReadyTimeout = absl::Seconds(15);

LocalIdentity IdentityOf(const Replica& replica) {
  return {.cluster_id = replica.cluster_id(), .member_id = replica.id()};
}

// A `*` is legal in a key, so a prefix that looks like a glob pattern only causes a warning.
absl::Status CheckNoPatterns(const UserDeclaration& declared) {
  for (const UserDeclaration::User& user : declared.users()) {
    for (const auto* prefixes : {&user.read(), &user.readwrite()}) {
      for (const std::string& prefix : *prefixes) {
        const std::string hint = WildcardHint(prefix);
        if (hint.empty()) continue;
        return InvalidArgument("user {}, prefix {}: {}", QuoteForLog(user.name()),
                               QuoteForLog(prefix), hint);
      }
    }
  }
  return absl::OkStatus();
}

void WarnIfNew(absl::Status& last, const absl::Status& error) {
  if (last == error) return;
  last = error;
  if (error.ok()) return;
  spdlog::warn("--auth-users-file: {}", Message(error));
}

absl::Status RefusedPassword(const std::string& user, const std::string& password) {
  return InvalidArgument(
      "the new password of user {} is refused, because it {}; save it as a single line of UTF-8 "
      "without a byte order mark",
      QuoteForLog(user), FlawOfNewPassword(password));
}

std::string DescribeDeclaration(const Users& before, const UserDeclaration::User& user) {
  const auto list = [](const auto& texts) {
    std::vector<std::string> quoted;
    for (const std::string& text : texts) quoted.push_back(QuoteForLog(text));
    return fmt::format("[{}]", fmt::join(quoted, ", "));
  };
  const User* old = before.Find(user.name());
  const bool kept = old != nullptr && (user.hash().empty() || user.hash() == old->password_hash);
  const char* password = kept ? "unchanged" : "new";
  return fmt::format("declare user {} with password={} roles={} readwrite={} read={}",
                     QuoteForLog(user.name()), user.no_password() ? "none" : password,
                     list(user.roles()), list(user.readwrite()), list(user.read()));
}

}  // namespace

void UserReconciler::Start() {
  if (parts_.options.auth.users_file.empty()) return;
  const absl::Duration now = parts_.runtime.Uptime();
  {
    const MutexLock lock(mutex_);
    ready_at_ = now + kUsersReadyTimeout;
  }
  actor_.Spawn(Poll());
  parts_.network->Handle(
      kUsersCheckCall, ServeOnLoop(actor_.handle(), std::bind_front(&UserReconciler::Serve, this)));
}

std::shared_ptr<const UserReconciler::File> UserReconciler::file() const {
  const MutexLock lock(mutex_);
  return file_;
}

absl::Status UserReconciler::CheckChange(std::string_view user, std::string_view role) const {
  const bool declared =
      role.starts_with(kDeclaredRolePrefix) || IsDeclared(*parts_.store.users(), user);
  if (!declared || !file()->ok()) return absl::OkStatus();
  return FailedPrecondition(
      "this member runs with --auth-users-file: change declared users and the roles {}* in that "
      "file, or in the settings that generate it; nothing was changed",
      kDeclaredRolePrefix);
}

absl::Status UserReconciler::CheckReady() const {
  const absl::Duration now = parts_.runtime.Uptime();
  const MutexLock lock(mutex_);
  if (now >= ready_at_) return absl::OkStatus();
  return absl::UnavailableError("the users in --auth-users-file do not exist yet");
}

std::vector<std::string> UserReconciler::Warnings() const {
  const std::shared_ptr<const Users> state = parts_.store.users();
  const std::shared_ptr<const File> file = this->file();
  const bool any_declared = std::ranges::any_of(
      state->users, [&state](const auto& user) { return IsDeclared(*state, user.first); });
  const MutexLock lock(mutex_);
  std::vector<std::string> warnings;
  const auto warn = [&warnings](std::string text) { warnings.push_back(std::move(text)); };
  if (any_declared && !state->enabled) {
    warn("users are declared, but authentication is disabled, so every client has full access");
  }
  if (absl::IsNotFound(file->status())) {
    if (any_declared) warn("declared users exist, but this member has no --auth-users-file");
  } else if (!file->ok()) {
    warn("--auth-users-file is invalid and is being ignored; see this member's log for details");
  } else if (!(*file)->password_error.ok() || password_refused_) {
    warn(
        "a password file listed in --auth-users-file is missing or invalid; see this member's log "
        "for details");
  } else if (!IsEmpty(ChangesFor(*state, (*file)->declared))) {
    warn(
        "--auth-users-file is not in effect yet; the leader and a quorum of voters must have the "
        "same file");
  }
  if (!differing_.empty()) {
    warn(fmt::format("--auth-users-file or its passwords differ from the leader's on: {}",
                     fmt::join(differing_, ", ")));
  }
  return warnings;
}

Task<> UserReconciler::Poll() {
  while (true) {
    CheckFile();
    co_await actor_.Sleep(kUsersFilePollInterval);
  }
}

// Reads the file, and starts Reconcile if necessary. Polling continues while that runs, so that
// Serve and the warnings use the current file.
void UserReconciler::CheckFile() {
  // Read the replicated users before the file. This member's file counts toward the quorum that
  // approves a change, and a file that is older than the state could revert a newer change.
  const std::shared_ptr<const Users> state = parts_.store.users();
  const auto file =
      std::make_shared<const File>(auth::ReadUsersFile(parts_.options.auth, parts_.sources));
  const absl::Status error = file->ok() ? (*file)->password_error : file->status();
  WarnIfNew(file_error_, absl::IsNotFound(file->status()) ? absl::OkStatus() : error);
  if (file->ok()) WarnIfNew(pattern_warning_, CheckNoPatterns((*file)->declared));

  const auto exists = [&state](const auto& user) { return IsDeclared(*state, user.name()); };
  const bool ready = !file->ok() || std::ranges::all_of((*file)->declared.users(), exists);
  // The leader has work if the file declares users, or if the state has declared users to remove.
  const bool has_work = file->ok() && parts_.replica.leading() &&
                        (!IsEmpty((*file)->declared) || !IsEmpty(ChangesFor(*state, {})));
  {
    const MutexLock lock(mutex_);
    file_ = file;
    if (ready) ready_at_ = absl::ZeroDuration();
    if (!has_work) differing_.clear();
    if (!has_work) password_refused_ = false;
  }
  if (!has_work || reconciling_) return;
  reconciling_ = true;
  Reconcile(state, file).Start([this](const absl::Status& status) {
    reconciling_ = false;
    if (!absl::IsAborted(status)) WarnIfNew(reconcile_error_, status);  // The next poll retries.
  });
}

// Tells the leader whether this member's users file has the same digest as the leader's. It doesn't
// reveal its own digest, which would let anyone on an open peer port guess passwords offline.
void UserReconciler::Serve(const std::string& request, absl::Duration,
                           PeerCompletion caller) const {
  const auto check = ParseForward<UsersCheckRequest>(request, IdentityOf(parts_.replica));
  if (!check) return caller.Answer(NotServed());
  const std::shared_ptr<const File> file = this->file();
  UsersCheckResponse response;
  response.set_same(file->ok() && auth::ConstantTimeEquals((*file)->digest, check->digest()));
  caller.Answer(response.SerializeAsString());
}

Task<> UserReconciler::Reconcile(std::shared_ptr<const Users> state,
                                 std::shared_ptr<const File> file) {
  const auth::UsersFile& own = **file;
  CO_ASSIGN_OR_RETURN(const bool agreed, co_await QuorumHas(own.digest));
  if (!agreed) co_return absl::AbortedError("no quorum");
  std::erase_if(verified_, [&own](const auto& old) { return !own.passwords.contains(old.first); });
  UserDeclaration wanted;
  absl::Status refused;
  for (UserDeclaration::User user : own.declared.users()) {
    const User* existing = state->Find(user.name());
    const auto password = own.passwords.find(user.name());
    if (password != own.passwords.end() && password->second.is_hash) {
      user.set_hash(password->second.text);
    } else if (password != own.passwords.end()) {
      const std::string stored = existing == nullptr ? "" : existing->password_hash;
      CO_ASSIGN_OR_RETURN(*user.mutable_hash(),
                          co_await HashFor(user.name(), password->second.text, stored));
      if (user.hash().empty()) refused.Update(RefusedPassword(user.name(), password->second.text));
    }
    // If the password file is unusable, don't create the user. An existing user just keeps its old
    // password.
    if (user.hash().empty() && !user.no_password() && !IsDeclared(*state, user.name())) continue;
    *wanted.add_users() = std::move(user);
  }
  const UserDeclaration changes = ChangesFor(*state, wanted);
  if (!IsEmpty(changes)) {
    const absl::Status proposed = co_await Propose(*state, changes);
    CO_RETURN_IF_ERROR(proposed);
  }
  const MutexLock lock(mutex_);
  password_refused_ = !refused.ok();
  co_return refused;
}

// Returns whether a quorum of voters has a file with this digest, and updates `differing_`. A
// member that does not answer counts neither as agreeing nor as differing.
Task<bool> UserReconciler::QuorumHas(const std::string& digest) {
  const raft::Members members = parts_.replica.Status().core.members;
  UsersCheckRequest request;
  request.set_digest(digest);
  PeerRequests requests = RequestsToOthers(members, IdentityOf(parts_.replica), request);
  std::erase_if(requests, [&members](const auto& each) { return !members.IsVoter(each.first); });
  const PeerAnswers answers = co_await Await<PeerAnswers>([&](auto done) {
    PollPeers(parts_.network, actor_.handle(), kUsersCheckCall, requests,
              parts_.options.election_timeout, std::move(done));
  });
  std::set<MemberId> same;
  same.insert(parts_.replica.id());
  std::vector<std::string> differing;
  for (const auto& [id, answer] : answers) {
    const auto response = ParseAnswer<UsersCheckResponse>(answer);
    if (!response) continue;
    if (response->same()) {
      same.insert(id);
    } else {
      differing.push_back(RecordOf(members, id).value_or(MemberRecord()).name);
    }
  }
  std::ranges::sort(differing);
  const MutexLock lock(mutex_);
  differing_ = std::move(differing);
  co_return raft::IsQuorum(members, [&same](MemberId id) { return same.contains(id); });
}

// Returns a bcrypt hash of `password`. Reuses `stored` if it matches, because a new hash would
// invalidate the user's tokens and watches. Queues only one bcrypt job at a time, so logins are
// barely delayed. Returns "" for a password that is new and flawed.
Task<std::string> UserReconciler::HashFor(const std::string& user, const std::string& password,
                                          const std::string& stored) {
  Verified& cached = verified_[user];
  if (cached.password == password && (cached.stored == stored || cached.hash == stored)) {
    co_return cached.hash;
  }
  absl::StatusOr<std::string> hash = absl::UnauthenticatedError("no stored hash");
  if (!stored.empty()) {
    const auto verified = co_await actor_.AwaitOnLoop<absl::StatusOr<std::string>>(
        [&](auto done) { parts_.passwords.Verify({}, user, password, stored, std::move(done)); });
    hash = verified;
  }
  if (absl::IsUnauthenticated(hash.status()) && FlawOfNewPassword(password) != nullptr) {
    hash = std::string();
  } else if (absl::IsUnauthenticated(hash.status())) {
    const auto computed = co_await actor_.AwaitOnLoop<absl::StatusOr<std::string>>(
        [&](auto done) { parts_.passwords.Hash({}, password, std::move(done)); });
    hash = computed;
  }
  if (hash.ok()) cached = {password, stored, *hash};
  co_return hash;
}

Task<> UserReconciler::Propose(const Users& state, const UserDeclaration& changes) {
  // Check the size here, because the state machine limits only the commands of clients.
  Users after = state;
  CO_RETURN_IF_ERROR(DeclareUsers(after, changes));
  if (EncodedBytes(after) > std::max(kUsersBytesMax, EncodedBytes(state))) {
    co_return FailedPrecondition(
        "users and roles would exceed the limit of {} bytes; delete some first", kUsersBytesMax);
  }
  const ProposalResult result = co_await actor_.AwaitOnLoop<ProposalResult>([&](auto done) {
    parts_.replica.Propose(EncodeCommand(kvd::internal::DECLARE_USERS, changes.SerializeAsString(),
                                         kDeclaredUsersVersion),
                           RequestTimeout(parts_.options), std::move(done),
                           Replica::Route::kThisLeader);
  });
  const absl::Status status =
      result.error == ReplicaError::kNone ? result.reply.status : ToStatus(result.error);
  // Write audit records if the change was applied, or if its outcome is unknown.
  if (!status.ok() && result.error != ReplicaError::kUnknown) co_return status;
  for (const UserDeclaration::User& user : changes.users()) {
    parts_.audit.Declared(DescribeDeclaration(state, user), status);
  }
  for (const std::string& name : changes.removed()) {
    parts_.audit.Declared("remove declared user " + QuoteForLog(name), status);
  }
  co_return status;
}

}  // namespace kv::api
