// Reconciles the cluster's declared users with --auth-users-file. Thread-safe.
//
// Every member polls the file. The leader proposes the difference from the replicated state as one
// command, but only if a quorum of voters has the same users and passwords in their files. It reads
// the state before polling the voters, and the command fails if the state has changed since.
// Because any two quorums overlap, the state can never revert to an older file.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/actor.h"
#include "server/api/auth/passwords.h"
#include "server/api/auth/users_file.h"
#include "server/api/services/common/context.h"

namespace kv::api {

class UserReconciler {
 public:
  struct Parts : CommonParts {  // All must outlive this object.
    Network* network;           // May be null without --auth-users-file.
    const auth::Sources& sources;
    auth::PasswordHasher& passwords;
    AuditLog& audit;
  };
  explicit UserReconciler(const Parts& parts) : parts_(parts) {}

  void Start();  // Does nothing without --auth-users-file.
  void Stop() { actor_.Stop(); }

  // Rejects a client's change to a user or role that --auth-users-file manages. Allows any change
  // if this member has no valid file.
  absl::Status CheckChange(std::string_view user, std::string_view role) const;
  // A readiness check that fails until the file's users exist, for at most 15 s after startup.
  absl::Status CheckReady() const;
  // Returns status warnings. They omit user names, since unauthenticated clients can see them.
  std::vector<std::string> Warnings() const;

 private:
  struct Verified {  // The arguments and the result of HashFor.
    std::string password, stored, hash;
  };
  using File = absl::StatusOr<auth::UsersFile>;
  std::shared_ptr<const File> file() const;

  // These functions run on the loop.
  Task<> Poll();
  void CheckFile();
  void Serve(const std::string& request, absl::Duration, PeerCompletion caller) const;
  Task<> Reconcile(std::shared_ptr<const Users> state, std::shared_ptr<const File> file);
  Task<bool> QuorumHas(const std::string& digest);
  Task<std::string> HashFor(const std::string& user, const std::string& password,
                            const std::string& stored);
  Task<> Propose(const Users& state, const UserDeclaration& changes);

  const Parts parts_;

  // Only the loop uses these four fields.
  bool reconciling_ = false;
  absl::Status file_error_, reconcile_error_, pattern_warning_;  // Kept to log each only once.
  std::map<std::string, Verified> verified_;  // Caches HashFor by user, to avoid rerunning bcrypt.

  mutable Mutex mutex_;
  std::shared_ptr<const File> file_ ABSL_GUARDED_BY(mutex_) =
      std::make_shared<File>(absl::NotFoundError(""));
  std::vector<std::string> differing_ ABSL_GUARDED_BY(mutex_);  // Members whose file differs.
  bool password_refused_ ABSL_GUARDED_BY(mutex_) = false;       // By the last Reconcile.
  absl::Duration ready_at_ ABSL_GUARDED_BY(mutex_);             // When CheckReady starts to pass.

  Actor actor_{parts_.runtime, "users"};
};

}  // namespace kv::api
