// Implements etcdserverpb.Auth: password authentication, and user and role management. Thread-safe.
//
// Passwords are hashed before they are proposed, so plaintext never reaches the Raft log.
// Authenticate responds only after its token has been recorded in the log. Without a quorum that
// step is skipped, so that an operator can still log in.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <vector>

#include "base/runtime/actor.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/api/auth/passwords.h"
#include "server/api/auth/tokens.h"
#include "server/api/limits/throttle.h"
#include "server/api/rpc/call.h"
#include "server/api/services/auth/user_reconciler.h"
#include "server/api/services/common/context.h"

namespace kv::api {

class AuditLog;
class RpcService;

class AuthService {
 public:
  struct Parts : CommonParts {
    const auth::Sources& sources;
    auth::TokenProvider& tokens;
    AuditLog& audit;
    Network* network;
    std::function<std::string()> why_joins_bypass_auth;  // See AdminHandlers. May be empty.
  };
  explicit AuthService(const Parts& parts);

  // Registers the methods and starts polling --auth-root-password-file and --auth-users-file.
  void Start(RpcService& rpcs);
  void Authenticate(const Call& call, etcdserverpb::AuthenticateRequest request,
                    Done<etcdserverpb::AuthenticateResponse> done);
  // Starts a periodic task that records token use and, on the leader, rotates the signing key. It
  // runs until authentication is disabled.
  void StartTokenMaintenance();
  void Stop();  // Must be called after the last request has ended.
  // Returns an error if --auth-root-password-file does not contain the current root password.
  absl::Status CheckRootPasswordFile() const;
  const UserReconciler& user_reconciler() const { return user_reconciler_; }

 private:
  // Every mutating method responds with just a header, so they can share one response type.
  using Changed = Done<Encoded<etcdserverpb::AuthEnableResponse>>;

  template <kvd::internal::Kind kKind, typename Request>
  void ProposeUnchanged(const Call& call, Request request, Changed done);
  void UserAdd(const Call& call, etcdserverpb::AuthUserAddRequest request, Changed done);
  void ChangePassword(const Call& call, etcdserverpb::AuthUserChangePasswordRequest request,
                      Changed done);
  template <typename Request>
  void ChangeWithHash(const Call& call, kvd::internal::Kind kind, Request request, Changed done);
  void Change(const Call& call, kvd::internal::Kind kind, std::string body, Changed done);
  template <typename Request, typename Response>
  void Describe(const Call& call, Request request, Done<Response> done);

  // The functions below run on the loop.
  Task<etcdserverpb::AuthenticateResponse> LogIn(Call call,
                                                 etcdserverpb::AuthenticateRequest request);
  Task<> MaintainTokens();
  void StartRecording();  // Starts RecordTokens, unless it is running.
  Task<> RecordTokens();
  Task<> PollRootPassword();
  Task<> SyncRootPassword();
  Task<> SetRootPassword(const auth::PasswordFile& password, const std::string& replaced_hash);
  Task<> Propose(std::string command, absl::Duration timeout, Replica::Route route);

  const Parts parts_;
  Throttle throttle_;

  // Only the loop uses these four fields.
  bool maintaining_tokens_ = false;         // MaintainTokens is running.
  bool recording_ = false;                  // RecordTokens is running.
  std::vector<Loop::Task> waiting_logins_;  // Resumes the logins that wait for RecordTokens.
  // The stored hash and the file's password at the last comparison, concatenated.
  std::string last_compared_;

  std::atomic<bool> root_file_differs_ = false;
  // Why the file's password, which differs from the current one, cannot be set. Otherwise null.
  std::atomic<const char*> root_file_flaw_ = nullptr;

  auth::PasswordHasher passwords_;
  UserReconciler user_reconciler_{
      {parts_, parts_.network, parts_.sources, passwords_, parts_.audit}};
  Actor actor_{parts_.runtime, "auth"};
};

}  // namespace kv::api
