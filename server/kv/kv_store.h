// KvStore is the read side of the state machine: the keys, leases, users and cluster metadata as of
// the last applied log entry. Services, watches, limits and the monitor all read through it. Its
// public interface is read-only; to change data, propose a command to the Replica.
//
// Each read is consistent at one revision and never waits for a disk write, but two calls may see
// different revisions. A read is linearizable if the caller has first waited for a read index
// (Replica::Read). Responses are etcdserverpb messages whose header contains only the revision;
// server/api/services adds the rest.
//
// KvStateMachine owns the store and publishes each applied batch or installed snapshot to it, so
// references to the store stay valid. All functions are thread-safe unless stated otherwise.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/statusor.h"
#include "base/mutex.h"
#include "server/kv/permissions.h"
#include "server/kv/range.h"
#include "server/kv/state_corruption.h"
#include "server/kv/state_metadata.h"
#include "server/raft/members.h"
#include "server/raft/message.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// A log entry and a summary of the state after it was applied.
struct AppliedEntry {
  const Entry* entry = nullptr;
  Revision revision = 0;
  uint64_t digest = 0;
  int64_t time_ms = 0;
};

// The revisions in (before, after], which have just become readable.
struct AppliedRevisions {
  Revision before = 0;
  Revision after = 0;
  // True if `events` has every change of these revisions. Otherwise the listener must read the
  // changes from the history, for example after WantsEvents() was false or a snapshot was
  // installed.
  bool complete = false;
  std::vector<RevisionEvents> events;
};

// The interface through which the state machine tells the watch hub about applied revisions.
class ApplyListener {
 public:
  virtual ~ApplyListener() = default;
  // Whether the state machine should collect events and call OnApplied. The state machine asks
  // again after writing each batch, so a listener that starts returning true is notified of every
  // revision that becomes readable from then on.
  virtual bool WantsEvents() const = 0;
  // Called on the apply loop, in revision order.
  virtual void OnApplied(AppliedRevisions applied) = 0;
};

class KvStore {
 public:
  // Keys and leases.

  // Range answers a range request, and fails if the key-values exceed `bytes_max`. A long read
  // stops when `should_continue` returns false. `meter` tracks the result's memory
  // (View::WithMeter).
  using ShouldContinue = std::function<bool()>;
  absl::StatusOr<etcdserverpb::RangeResponse> Range(const etcdserverpb::RangeRequest& request,
                                                    uint64_t bytes_max = kResponseBytesMax,
                                                    ShouldContinue should_continue = {},
                                                    View::Meter meter = {}) const;
  // Returns one key's record at `revision`, where 0 means the newest, and the newest revision.
  absl::StatusOr<Mvcc::Current> Get(std::string_view key, Revision revision) const;
  // Returns the response of Range in pages with about `page_bytes` of key-values each.
  absl::StatusOr<std::unique_ptr<RangePages>> OpenRange(etcdserverpb::RangeRequest request,
                                                        uint64_t page_bytes,
                                                        ShouldContinue should_continue = {},
                                                        uint64_t sort_bytes_max = kResponseBytesMax,
                                                        View::Meter sort_meter = {}) const;
  // Returns a consistent view for other reads. It may outlive the store for a short time.
  View Latest() const { return mvcc()->Latest(); }
  // Returns the underlying MVCC store, which also has the leases, past revisions and size
  // estimates. Don't keep the pointer, because installing a snapshot replaces that store.
  std::shared_ptr<const Mvcc> mvcc() const { return mutable_mvcc(); }

  // Authentication and quotas.

  // Returns the users and roles. A change to them becomes visible before any later key change, so a
  // reader that checks permissions after reading never returns data written after a revocation.
  std::shared_ptr<const Users> users() const;
  std::shared_ptr<const TokenExpiries> token_expiries() const;
  // Returns Permissions that can also check access to a lease's keys. That check reads from disk.
  Permissions PermissionsWithLeases(const Principal& principal) const;
  std::shared_ptr<const Quotas> quotas() const { return mvcc()->quotas(); }  // Null if none is set.

  // Cluster metadata, as of applied().

  raft::Members members() const;
  uint32_t cluster_version() const;
  std::shared_ptr<const MaintenanceState> maintenance() const;  // Never null.
  // Returns the clusters that this cluster has replaced, encoded by server/member/cluster. Reads
  // the disk, and returns an empty string if that fails.
  std::string Ancestors() const;

  // Progress and health.

  AppliedState applied_state() const { return mvcc()->applied_state(); }
  Position applied() const { return applied_state().applied; }
  // The index of the entry that is being applied right now, or 0.
  Index applying() const { return applying_.load(std::memory_order_relaxed); }
  // The data size that counts toward the storage quota.
  uint64_t data_bytes() const { return mvcc()->data_bytes(); }
  raft::Health health() const;
  // Whether this state may be used to answer clients. It may not if it has diverged from the other
  // members, or is the empty placeholder for a database that could not be opened.
  bool IsTrusted() const { return corruption() < StateCorruption::Kind::kLost; }

  // Notifications.

  // Sets the listener for applied revisions; null removes it. A batch in progress may still
  // notify the previous listener.
  void SetApplyListener(std::shared_ptr<ApplyListener> listener);
  // `record` is called on the apply loop with each batch's entries, before readers can see their
  // effects. Not thread-safe: set it before the first entry is applied.
  using Recorder = std::function<void(const AppliedState& before, std::span<const AppliedEntry>)>;
  void SetRecorder(Recorder record) { record_ = std::move(record); }

 private:
  friend class KvStateMachine;  // The only writer.
  friend class KvBackend;       // Needs mutable_mvcc() to maintain the files.

  KvStore(std::shared_ptr<Mvcc> map, StateMetadata metadata,
          std::shared_ptr<StateCorruption> findings);

  std::shared_ptr<Mvcc> mutable_mvcc() const;
  StateCorruption::Kind corruption() const {
    return corruption_ ? corruption_->kind() : StateCorruption::Kind::kNone;
  }
  std::shared_ptr<ApplyListener> apply_listener() const;
  StateMetadata metadata() const;
  // Users and token expiries are published as soon as a command changes them. All other metadata is
  // published after Mvcc::Commit.
  void PublishUsers(std::shared_ptr<const Users> next);
  void PublishTokenExpiries(std::shared_ptr<const TokenExpiries> next);
  void PublishMetadata(const StateMetadata& next);
  // Atomically switches readers to a snapshot's Mvcc and metadata, and returns the previous Mvcc.
  std::shared_ptr<Mvcc> Replace(std::shared_ptr<Mvcc> map, StateMetadata next);

  const std::shared_ptr<StateCorruption> corruption_;  // May be null.
  Recorder record_;
  std::atomic<Index> applying_ = 0;

  mutable Mutex mutex_;
  std::shared_ptr<Mvcc> mvcc_ ABSL_GUARDED_BY(mutex_);
  StateMetadata metadata_ ABSL_GUARDED_BY(mutex_);
  std::shared_ptr<ApplyListener> apply_listener_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
