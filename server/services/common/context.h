// The shared context of all services: access to the replica and the store, limits, and the checks
// that apply to every request.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <utility>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/kv/permissions.h"
#include "server/limits/read_scheduler.h"
#include "server/limits/space_guard.h"
#include "server/monitor/activity.h"
#include "server/replica/replica.h"
#include "server/rpc/call.h"
#include "server/runtime/runtime.h"
#include "server/runtime/task.h"
#include "server/services/common/waiting_calls.h"
#include "server/services/middleware/access.h"
#include "server/services/services.h"

namespace etcdserverpb {
class RangeRequest;
class ResponseHeader;
}  // namespace etcdserverpb

namespace kv::api {

// Thread-safe. Outlives every call.
class ServiceContext {
 public:
  // `pool` runs short tasks that may block on the disk. Both pointers must outlive the context.
  ServiceContext(const Options& options, const Services::Parts& parts, Executor* pool,
                 ReadScheduler* reads);

  const Options& options() const { return options_; }
  Runtime& runtime() const { return *parts_.runtime; }
  Replica& replica() const { return *parts_.replica; }
  KvMachine& machine() const { return *parts_.machine; }
  Metrics& metrics() const { return *parts_.metrics; }
  LeaseManager& leases() const { return *parts_.leases; }
  ReadScheduler& reads() const { return *reads_; }
  Activity& activity() { return activity_; }
  WaitingCalls& waiting() { return waiting_; }
  const auth::Sources& sources() const { return parts_.sources; }

  // The checks that etcd makes on every call before it looks at the request. `takes_stream` is
  // that of the RpcMethod.
  absl::Status Admit(const Call& call, ServedBy served_by, bool takes_stream) const;

  // By the users that this member has applied. The keys of leases are not checked.
  Permissions PermissionsOf(const Principal& principal) const;
  bool users_required() const { return !options_.auth.root_password_file.empty(); }
  // Fails while users are required and about to be enabled, so that no stranger comes first.
  absl::Status CheckUsersReady() const;

  // The time left for the replica: the client's deadline or the request timeout, whichever is less.
  absl::Duration TimeFor(const Call& call) const;

  // Sets cluster_id, member_id and raft_term, and keeps the revision.
  void FillHeader(etcdserverpb::ResponseHeader* header) const;
  // Sets these and the current revision.
  void FillCurrentHeader(etcdserverpb::ResponseHeader* header) const;
  // FillHeader for an encoded response of the machine. Its first field must be the header.
  std::string WithHeader(std::string response) const;

  // Responses that cannot be read in pages are in memory twice: as a message, and encoded.
  size_t UnpagedBytesMax() const { return options_.range_bytes_max / 2; }
  // About what the values of a range take in memory before such a response can be built from them.
  size_t ExpectedBytes(const etcdserverpb::RangeRequest& request) const;

  SpaceGuard& space() { return space_; }
  const SpaceGuard& space() const { return space_; }
  // Refuses a write because there is no space. As etcd, it raises this member's NOSPACE alarm
  // first, then passes etcd's error to `then`.
  using Then = absl::AnyInvocable<void(absl::Status) &&>;
  void RaiseNoSpace(const Call& call, int64_t bytes, Then then);

  // Prepares a linearizable read. `then` runs on any thread: with OK when this member has applied
  // everything that the read must see, or with etcd's error.
  void Read(const Call& call, Then then) const;
  // The form of Read for coroutines.
  auto ReadIndex(const Call& call) const {
    return Await<absl::Status>([&](Then then) { Read(call, std::move(then)); });
  }
  // Read, before a request is refused for lack of a right that may just have been granted. Gives
  // up soon if there is no quorum.
  void CatchUp(Then then) const;
  // Runs `task` on a thread that may block on the disk, but only for a short time.
  void After(absl::Duration delay, Loop::Task task) { pool_->PostAfter(delay, std::move(task)); }

  // Shutdown has begun: work without a time limit ends itself.
  void BeginStop() { stopping_ = true; }
  bool stopping() const { return stopping_.load(std::memory_order_relaxed); }

  // By the members that this member has applied. On a voter it reads one atomic.
  bool learner() const;
  // Streams with `hasleader` must end: there has long been no leader, or damage has stalled this
  // member.
  bool LeaderLost() const;
  // Fails if clients should use other members, because this one is damaged and they are not.
  absl::Status CheckNotSteppedAside() const;
  // Call it about once a second. Updates what is too expensive to find out for every request.
  void Refresh();

 private:
  // Constant after construction.
  const Options options_;
  const Services::Parts parts_;
  Executor* const pool_;
  ReadScheduler* const reads_;

  SpaceGuard space_;
  Activity activity_{runtime().Uptime()};
  WaitingCalls waiting_;
  std::atomic<bool> stopping_ = false;
  std::atomic<bool> was_learner_ = false;  // At the last Refresh.
};

}  // namespace kv::api
