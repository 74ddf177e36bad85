// Request handling that all services share: admission, permissions, timeouts, linearizable reads,
// proposals and response headers. Other dependencies are passed to each service's constructor.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <string>
#include <utility>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/runtime/runtime.h"
#include "base/runtime/task.h"
#include "server/api/limits/throttle.h"
#include "server/api/rpc/call.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/middleware/access.h"
#include "server/api/services/services.h"
#include "server/kv/command.h"
#include "server/kv/permissions.h"
#include "server/replica/replica.h"

namespace etcdserverpb {
class ResponseHeader;
}  // namespace etcdserverpb

namespace kv::api {

// Thread-safe. The context outlives every call.
class ServiceContext {
 public:
  // `pool` runs short tasks that may block on the disk. All arguments must outlive the context.
  ServiceContext(const Options& options, Runtime& runtime, Replica& replica, const KvStore& store,
                 Executor& pool);

  // Rejects a call, as etcd does, if this member is a learner that may not serve it, the client's
  // API version is invalid, or the call requires a leader and there is none. Set `for_stream` if
  // the call opens a client stream, or authenticates before one; an election doesn't fail those.
  absl::Status Admit(const Call& call, ServedBy served_by, bool for_stream) const;

  // Returns the principal's permissions in the applied state. Keys attached to leases are not
  // checked; use KvStore::PermissionsWithLeases for that.
  Permissions PermissionsOf(const Principal& principal) const;
  bool auth_required() const { return !options_.auth.root_password_file.empty(); }
  // Returns Unavailable if --auth-root-password-file is set but authentication is not enabled yet.
  absl::Status CheckAuthReady() const;

  // Returns the client's timeout or the server's request timeout, whichever is shorter.
  absl::Duration TimeoutFor(const Call& call) const;

  // Sets cluster_id, member_id and raft_term, leaving the revision unchanged.
  void FillHeader(etcdserverpb::ResponseHeader* header) const;
  // Like FillHeader, but also sets the current revision.
  void FillCurrentHeader(etcdserverpb::ResponseHeader* header) const;
  // Applies FillHeader to an encoded state machine reply, whose first field must be the header.
  std::string WithHeader(std::string response) const;
  // Appends the field `header`, which is the same in all of etcd's responses.
  void AppendHeader(std::string& response, Revision revision) const;

  // The size limit of a response that is not built in pages. It is half the usual limit, because
  // such a response is in memory twice: parsed and encoded.
  size_t UnpagedBytesMax() const { return options_.range_bytes_max / 2; }

  // Proposes the command on behalf of the client's user and responds with the state machine's
  // reply. Under heavy write load the command is queued first, at most until the client's deadline.
  template <typename Response>
  void Propose(const Call& call, std::string command, Done<Encoded<Response>> done) {
    Submit(call, WithPrincipal(std::move(command), call.principal), Respond(call, std::move(done)));
  }

  template <typename Response>
  Task<Encoded<Response>> Propose(const Call& call, std::string command) {
    co_return co_await Await<absl::StatusOr<Encoded<Response>>>(
        [&](auto done) { Propose<Response>(call, std::move(command), std::move(done)); });
  }

  // Like Propose, but first acquires a ticket from `throttle`, unless `cost` is 0.
  template <typename Response>
  void ProposeThrottled(Throttle& throttle, const Call& call, uint64_t cost, std::string command,
                        Done<Encoded<Response>> done) {
    if (cost == 0) return Propose(call, std::move(command), std::move(done));
    WithTicket(throttle, call, cost, Respond(call, std::move(done)),
               [this, command = WithPrincipal(std::move(command), call.principal)](
                   const Call& later, Replica::ProposalDone respond) mutable {
                 Submit(later, std::move(command), std::move(respond));
               });
  }

  // The barrier for a linearizable read. Calls `then` on any thread, with OK once this member has
  // applied up to the read index, or with an etcd error. For `key`, see Replica::Read.
  using Then = absl::AnyInvocable<void(absl::Status) &&>;
  template <typename Function>  // A template, so that a small function needs no allocation.
  void Read(const Call& call, Function then, std::string_view key = {}) const {
    if (absl::Status applies = replica_.CheckApplies(); !applies.ok()) {
      return std::move(then)(std::move(applies));
    }
    auto done = [phases = call.phases, then = std::move(then)](ReadResult result) mutable {
      if (phases != nullptr) phases->Add(result.phases);
      std::move(then)(ToStatus(result.error));
    };
    replica_.Read(TimeoutFor(call), std::move(done), key);
  }
  // The coroutine version of Read. It also re-authenticates the caller, who may have been accepted
  // against stale auth state. Methods that require the root role pass Need::kRoot.
  Task<> ReadIndex(const Call& call, Need need = Need::kAuthenticated) const;
  // Like Read, but fails fast without a quorum. Call it before denying a request, because the
  // missing permission may have just been granted.
  void CatchUp(Then then) const;
  // After CatchUp has failed, returns whether this member might be too stale to authenticate
  // `user`.
  bool MustCatchUp(std::string_view user) const;
  // Checks that the principal may see the statistics on client activity. It calls CatchUp first,
  // because a member with stale auth state could still fetch current statistics from its peers.
  // Root skips that step: it can't lose its role, and must be able to diagnose a stuck cluster.
  void CheckObserver(const Principal& principal, Then then) const;
  // Runs `task` on the thread pool after `delay`. The task may block on the disk only briefly.
  void After(absl::Duration delay, Loop::Task task) { pool_.PostAfter(delay, std::move(task)); }

  // Marks the start of the shutdown. Work without a timeout polls stopping() and ends early.
  void BeginStop() { stopping_ = true; }
  bool stopping() const { return stopping_.load(std::memory_order_relaxed); }

  // Whether this member rejects most requests because it is a learner. That excludes standbys,
  // which are learners that serve clients. For a non-learner, this costs only an atomic load.
  bool learner() const;
  // Whether this member joined in order to become a voter, even if it is still a learner.
  bool added_as_voter() const;
  // True after three election timeouts without a leader, or if disk corruption prevents this member
  // from applying entries. Streams with etcd's `hasleader` metadata must then be closed.
  bool LeaderLost() const;
  // Returns Unavailable if this member's state is lost or has diverged, or if it is corrupt and
  // there is a healthy leader, so that clients can use another member.
  absl::Status CheckStateUsable() const;
  // Updates the caches behind learner() and Propose. Call it about once a second.
  void Refresh();

 private:
  template <typename Response>
  Replica::ProposalDone Respond(const Call& call, Done<Encoded<Response>> done) {
    return [this, phases = call.phases, done = std::move(done)](ProposalResult result) mutable {
      if (phases != nullptr) phases->Add(result.phases);
      if (result.error != ReplicaError::kNone) return std::move(done)(ToStatus(result.error));
      if (!result.reply.status.ok()) return std::move(done)(std::move(result.reply.status));
      std::move(done)(Encoded<Response>{WithHeader(std::move(result.reply.body))});
    };
  }
  // Passes the command to the replica. Under load it first goes through a queue that is fair
  // between clients, because the log itself is first come, first served.
  void Submit(const Call& call, std::string command, Replica::ProposalDone done);
  // Acquires a ticket from `throttle`, calls `propose`, and holds the ticket until it completes.
  void WithTicket(Throttle& throttle, const Call& call, uint64_t cost, Replica::ProposalDone done,
                  absl::AnyInvocable<void(const Call&, Replica::ProposalDone) &&> propose);

  const Options& options_;
  Runtime& runtime_;
  Replica& replica_;
  const KvStore& store_;
  Executor& pool_;
  Throttle writes_;
  std::atomic<bool> had_quotas_ = false;  // Whether any quota existed at the last Refresh.
  std::atomic<bool> stopping_ = false;
  std::atomic<bool> was_learner_ = false;  // The value of learner() at the last Refresh.
};

// The dependencies that all services have. Each service's Parts adds those that are its own.
struct CommonParts {
  const Options& options;
  ServiceContext& context;
  Runtime& runtime;
  Replica& replica;
  const KvStore& store;
};

}  // namespace kv::api
