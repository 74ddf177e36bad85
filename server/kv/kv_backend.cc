#include "server/kv/kv_backend.h"

#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <future>
#include <map>
#include <optional>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/runtime/completion.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/errors.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

// History rows per compaction step. A step blocks commits for a few milliseconds.
constexpr size_t kRowsPerCompactionStep = 256;
// While clients are writing, compaction pauses for kCompactionPause between steps to free up CPU.
// To keep up, it may delete kCompactionRowsPerChange rows per changed key without pausing.
constexpr size_t kCompactionRowsPerChange = 4;
constexpr absl::Duration kCompactionPause = absl::Milliseconds(30);

// Compaction writes a tombstone for each row. It waits unless a flush would leave this much space.
constexpr uint64_t kCompactionStepRoomBytes = uint64_t{3} << 20;

// Returns the CheckedState of `latest`. The hash is computed lazily, and the result holds on to the
// view only until then.
KvBackend::CheckedState CheckedStateOf(const View& latest) {
  auto compute = [kept = latest]() mutable -> absl::StatusOr<uint32_t> {
    const View view = std::move(kept);
    const AppliedState& state = view.applied_state();
    const std::string head = fmt::format("{} {} {}", state.revision, state.compacted, state.keys);
    const std::string quotas = view.quotas() ? view.quotas()->Encode(0) : "";
    ASSIGN_OR_RETURN(const uint32_t attached_hash, view.HashAttached(Crc32c(head + quotas)));
    return view.HashLeasesAndUsers(attached_hash);
  };
  const auto hash = std::async(std::launch::deferred, std::move(compute)).share();
  return {.index = latest.applied_state().applied.index,
          .revision = latest.revision(),
          .compacted = latest.applied_state().compacted,
          .hash = [hash] { return hash.get(); }};
}

}  // namespace

// Runs the compactor step by step on other threads, and notifies the callers that wait for it.
//
// All members compact at the same time, so compacting at full speed would delay every write. The
// compaction therefore pauses between steps while clients are writing, unless a caller is waiting
// for it. It still deletes history several times faster than clients create it.
class KvBackend::Compactions : public std::enable_shared_from_this<Compactions> {
 public:
  explicit Compactions(const KvStateMachineOptions& options)
      : work_(options.work),
        work_after_(options.work_after),
        on_fatal_error_(options.on_background_error),
        corruption_(options.corruption) {}

  void CountChanges(size_t changes) { changes_.fetch_add(changes, std::memory_order_relaxed); }

  // Switches to `store` and starts compacting it.
  void Use(std::shared_ptr<Mvcc> store) {
    {
      const MutexLock lock(mutex_);
      store_.swap(store);
    }
    Start();
  }

  // Starts a compaction, unless one is running.
  void Start() {
    {
      const MutexLock lock(mutex_);
      restart_requested_ = true;
      if (running_ || store_ == nullptr) return;
      running_ = true;
      changes_ = 0;
      earned_rows_ = 0;
    }
    PostStep(/*pause_first=*/false);
  }

  // Runs Mvcc::Reclaim on a worker thread, unless the previous Reclaim is still running. Also
  // continues a compaction that an error or a full disk has interrupted.
  void Reclaim(Mvcc::Space space) {
    if (interrupted_.exchange(false)) Start();
    if (reclaiming_.exchange(true)) return;
    work_([weak = weak_from_this(), space] {
      const std::shared_ptr<Compactions> self = weak.lock();
      if (self == nullptr) return;
      if (const std::shared_ptr<Mvcc> store = self->store()) {
        self->ReportIfFailed(store, store->Reclaim(space));
      }
      self->reclaiming_ = false;
    });
  }

  void Await(Revision revision, CompactionDone done) {
    Waiter waiter(std::move(done), ToStatus(api::Error::kStopped));
    {
      const MutexLock lock(mutex_);
      // After Close, drop `waiter`. Its destructor calls `done` with kStopped.
      if (store_ == nullptr) return;
      waiters_.emplace(revision, std::move(waiter));
    }
    AnswerWaiters();
  }

  void Close() {
    // These are declared before the lock, so that their destructors run after it is released.
    std::multimap<Revision, Waiter> waiters;
    std::shared_ptr<Mvcc> store;
    const MutexLock lock(mutex_);
    store_.swap(store);
    waiters_.swap(waiters);
  }

 private:
  // A Waiter that is destroyed without an answer completes with kStopped.
  using Waiter = Completion<absl::Status>;

  void PostStep(bool pause_first) {
    auto step = [weak = weak_from_this()] {
      if (const std::shared_ptr<Compactions> self = weak.lock()) self->Step();
    };
    if (pause_first && work_after_) return work_after_(kCompactionPause, std::move(step));
    work_(std::move(step));
  }

  void Step() {
    std::shared_ptr<Mvcc> store;
    {
      const MutexLock lock(mutex_);
      store = store_;
      restart_requested_ = false;
      if (store == nullptr) {
        running_ = false;
        return;
      }
    }
    const bool has_room = store->database().HasRoomToFlush(kCompactionStepRoomBytes);
    const absl::StatusOr<bool> more = has_room ? store->CompactStep(kRowsPerCompactionStep) : false;
    ReportIfFailed(store, more.status());
    interrupted_ = !more.ok() || !has_room;
    AnswerWaiters();
    bool pause_first = false;
    {
      const MutexLock lock(mutex_);
      running_ = more.value_or(false) || restart_requested_;
      if (!running_) return;
      // Pause if clients are writing, but too slowly to have earned another full step, and no
      // caller is waiting for the compaction.
      const size_t changes = changes_.exchange(0, std::memory_order_relaxed);
      earned_rows_ += kCompactionRowsPerChange * changes;
      pause_first = changes > 0 && earned_rows_ < kRowsPerCompactionStep && waiters_.empty();
      earned_rows_ -= std::min(earned_rows_, kRowsPerCompactionStep);
    }
    PostStep(pause_first);
  }

  std::shared_ptr<Mvcc> store() {
    const MutexLock lock(mutex_);
    return store_;
  }

  // Reports an error from the store `used`, either as corruption or as fatal. Ignores the error if
  // a snapshot has since replaced that store.
  void ReportIfFailed(const std::shared_ptr<Mvcc>& used, const absl::Status& status) {
    if (status.ok() || used != store()) return;
    if (ReportCorruption(corruption_.get(), StateCorruption::Kind::kFiles, status)) return;
    KV_CHECK(on_fatal_error_, Describe(status));
    on_fatal_error_(status);
  }

  void AnswerWaiters() {
    const std::shared_ptr<Mvcc> store = this->store();
    if (store == nullptr) return;
    const Revision finished = store->compaction_finished();
    std::vector<Waiter> satisfied;
    {
      const MutexLock lock(mutex_);
      while (!waiters_.empty() && waiters_.begin()->first <= finished) {
        satisfied.push_back(std::move(waiters_.extract(waiters_.begin()).mapped()));
      }
    }
    for (Waiter& waiter : satisfied) waiter.Answer(absl::OkStatus());
  }

  const std::function<void(absl::AnyInvocable<void() &&>)> work_;
  const decltype(KvStateMachineOptions::work_after) work_after_;
  const std::function<void(const absl::Status&)> on_fatal_error_;
  const std::shared_ptr<StateCorruption> corruption_;
  std::atomic<bool> reclaiming_ = false;
  std::atomic<bool> interrupted_ = false;
  std::atomic<size_t> changes_ = 0;  // The number of key changes since the last step.

  Mutex mutex_;
  std::shared_ptr<Mvcc> store_ ABSL_GUARDED_BY(mutex_);     // Null after Close.
  bool running_ ABSL_GUARDED_BY(mutex_) = false;            // A step is posted or running.
  bool restart_requested_ ABSL_GUARDED_BY(mutex_) = false;  // Start was called during a step.
  // The number of rows that compaction may delete without pausing. It grows as clients change keys,
  // and each step spends from it.
  size_t earned_rows_ ABSL_GUARDED_BY(mutex_) = 0;
  std::multimap<Revision, Waiter> waiters_ ABSL_GUARDED_BY(mutex_);
};

KvBackend::KvBackend(const KvStateMachineOptions& options, const KvStore& store)
    : options_(options), store_(store), compactions_(std::make_shared<Compactions>(options)) {
  if (!options_.read_only) compactions_->Use(mvcc());
}

KvBackend::~KvBackend() { compactions_->Close(); }

std::shared_ptr<const Database> KvBackend::database() const {
  const std::shared_ptr<Mvcc> owner = mvcc();
  return {owner, &owner->database()};
}

void KvBackend::AwaitCompacted(Revision revision, CompactionDone done) {
  compactions_->Await(revision, std::move(done));
}

void KvBackend::Reclaim(Mvcc::Space space) {
  if (store_.health() == raft::Health::kHealthy) compactions_->Reclaim(space);
}

absl::StatusOr<View> KvBackend::Checkpoint(const std::string& path) {
  if (!mvcc()->database().HasRoomToFlush()) {
    return WithReason(
        ErrorDetails::REASON_STORE_FULL,
        ResourceExhausted("cannot copy the state: not enough disk space to flush it first"));
  }
  // Verify the checksums of newly written large values. A restore has no options_.corruption and
  // skips this, because a single corrupt value must not make it fail.
  if (options_.corruption && store_.health() == raft::Health::kHealthy) {
    RETURN_IF_ERROR(store_.Latest().CheckValues(View::Values::kNew));
  }
  if (store_.health() == raft::Health::kHealthy) return mvcc()->Checkpoint(path);
  const StateCorruption::Finding finding = options_.corruption->finding();
  return DiskError(DataLoss("cannot copy a corrupt state database: {}", finding.text),
                   finding.type);
}

absl::StatusOr<KvBackend::SnapshotCopy> KvBackend::Copy(const std::string& path) {
  ASSIGN_OR_RETURN(const View view, Checkpoint(path));
  return AddManifest(view, path);
}

absl::StatusOr<KvBackend::SnapshotCopy> KvBackend::AddManifest(const View& view,
                                                               const std::string& path) {
  ASSIGN_OR_RETURN(const StateMetadata metadata,
                   StateMetadata::Read(view, options_.max_cluster_version));
  absl::StatusOr<Snapshot> snapshot = WriteManifest(
      options_.env, path, view.applied_state().applied, raft::Encode(metadata.members));
  CheckSourceFiles(snapshot.status());
  RETURN_IF_ERROR(snapshot.status());
  snapshot->on_read_error = [weak = std::weak_ptr(mvcc())](const absl::Status& error) {
    if (const auto original = weak.lock()) original->CheckSourceFiles(error);
  };
  return SnapshotCopy{.snapshot = *std::move(snapshot),
                      .head = view.applied_state(),
                      .cluster_version = metadata.cluster_version};
}

absl::StatusOr<etcdserverpb::HashKVResponse> KvBackend::HashKv(
    Revision revision, KvStore::ShouldContinue should_continue) const {
  ASSIGN_OR_RETURN(const View view, mvcc()->At(revision));
  etcdserverpb::HashKVResponse response;
  const View read = view.WithCancel(std::move(should_continue));
  ASSIGN_OR_RETURN(const uint32_t hash,
                   store_.cluster_version() < kFullHashVersion ? read.HashKeys() : read.Hash());
  response.set_hash(hash);
  response.set_compact_revision(view.applied_state().compacted);
  response.set_hash_revision(view.revision());
  response.mutable_header()->set_revision(view.applied_state().revision);
  return response;
}

absl::StatusOr<KvBackend::CheckedState> KvBackend::StateAt(Index index) const {
  const View latest = store_.Latest();
  if (latest.applied_state().applied.index == index) return CheckedStateOf(latest);
  const MutexLock lock(mutex_);
  if (checked_.index == index) return checked_;
  return absl::AbortedError("the state is not available at the requested log index");
}

void KvBackend::ForgetSources(const Database* confirmed) {
  const std::shared_ptr<Mvcc> used = mvcc();
  // If this fails, the state is still treated as an unconfirmed copy, which is safe.
  if (&used->database() == confirmed) used->SetLocalMetadata(kSourcesRow, "").IgnoreError();
}

Index KvBackend::LastMismatch() const {
  const std::string row =
      store_.Latest().GetMetadata(kMismatchRow).value_or(std::nullopt).value_or("");
  return ByteReader(row).U64();
}

void KvBackend::CountChanges(size_t changes) { compactions_->CountChanges(changes); }

void KvBackend::StartCompaction() { compactions_->Start(); }

void KvBackend::KeepCheckedState() {
  if (!options_.corruption) return;  // There are no state checks during a restore.
  const CheckedState checked = CheckedStateOf(store_.Latest());
  // Compute and cache the hash in the background now, so that its view is released soon.
  options_.work([checked] { checked.hash().IgnoreError(); });
  const MutexLock lock(mutex_);
  checked_ = checked;
}

void KvBackend::SwitchTo(std::shared_ptr<Mvcc> next) {
  compactions_->Use(std::move(next));
  const MutexLock lock(mutex_);
  checked_.index = 0;
}

}  // namespace kv
