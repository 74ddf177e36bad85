// Keeps the declared users equal to --auth-users-file. Thread-safe.
//
// Every member polls the file. The leader proposes the differences from the state as one command,
// but only if a quorum of voters has the same users and passwords. It reads the state before it
// asks them, and the command fails if that state has changed. Any two quorums share a voter, so the
// state never returns to an older file.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/loop_handle.h"
#include "base/runtime/task.h"
#include "server/api/auth/passwords.h"
#include "server/api/auth/users_file.h"
#include "server/api/services/services.h"

namespace kv::api {

class UserKeeper {
 public:
  struct Parts {  // They must outlive the keeper.
    const Options& options;
    Runtime& runtime;
    Replica& replica;
    const KvStore& store;
    Network* network;  // May be null without --auth-users-file.
    const auth::Sources& sources;
    auth::PasswordHasher& passwords;
    AuditLog& audit;
  };
  explicit UserKeeper(const Parts& parts) : parts_(parts) {}
  ~UserKeeper() { Stop(); }

  void Start();  // Does nothing without --auth-users-file.
  void Stop();

  // Refuses a client's change of a declared user or role, if this member has a valid file.
  absl::Status CheckChange(std::string_view user, std::string_view role) const;
  // Fails after the start until the users of the file exist, but only for a few seconds.
  absl::Status CheckReady() const;
  // The warnings for the status. They name no user, because the status needs no login.
  std::vector<std::string> Warnings() const;

 private:
  struct Verified {  // The arguments and the result of HashFor.
    std::string password, stored, hash;
  };
  using File = absl::StatusOr<auth::UsersFile>;
  std::shared_ptr<const File> file() const;

  // These functions run on `loop_`. So do the coroutines, because each callback is posted there.
  void Poll();
  void Serve(const std::string& request, absl::Duration, PeerCompletion caller) const;
  Task<> Reconcile(std::shared_ptr<const Users> state, std::shared_ptr<const File> file);
  Task<bool> QuorumHas(const std::string& digest);
  Task<std::string> HashFor(const std::string& user, const std::string& password,
                            const std::string& stored);
  Task<> Propose(const Users& state, const UserDeclaration& changes);

  const Parts parts_;

  // Only `loop_` uses these four fields.
  bool reconciling_ = false;
  absl::Status file_error_, reconcile_error_;  // The last errors, to log each once.
  std::map<std::string, Verified> verified_;   // By user. So bcrypt runs only after a change.

  mutable Mutex mutex_;
  std::shared_ptr<const File> file_ ABSL_GUARDED_BY(mutex_) =
      std::make_shared<File>(absl::NotFoundError(""));
  std::vector<std::string> differing_ ABSL_GUARDED_BY(mutex_);  // The members with other files.
  absl::Duration ready_at_ ABSL_GUARDED_BY(mutex_);             // CheckReady passes from then on.

  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  std::unique_ptr<Loop> loop_;  // Null without --auth-users-file.
};

}  // namespace kv::api
