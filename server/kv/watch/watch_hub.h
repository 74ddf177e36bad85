// WatchHub manages all of a member's watchers. The apply loop passes it each batch's events
// (ApplyListener); the hub looks up the watchers of each key (WatcherIndex) and hands the events to
// their stream's WatchSink, which encodes and sends them.
//
// As in etcd, a synced watcher receives each revision as it is applied. A watcher is unsynced if it
// starts in the past or its client has fallen behind. It then catches up a page at a time, from the
// hub's cache of recent revisions or from the MVCC history, and is canceled if the revisions it
// needs have been compacted. Unsynced watchers share pages, which contain only the keys they watch.
// The hub also reads the history if it has missed revisions itself, for example after a snapshot.
//
// Thread-safe. The hub runs on its own loop and reads history pages on worker threads. Watchers
// never delay the apply loop, and a slow stream never delays other streams.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <unordered_map>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/runtime/loop_handle.h"
#include "base/runtime/runtime.h"
#include "server/kv/kv_store.h"
#include "server/kv/watch/shared_event.h"
#include "server/kv/watch/watched_keys.h"
#include "server/kv/watch/watcher.h"
#include "server/kv/watch/watcher_index.h"

namespace kv {

// Describes a watcher that a stream wants to create.
struct WatchSpec {
  KeyRange range;
  Revision start = 0;  // The first revision to receive, or 0 for the next revision.
  int64_t id = 0;      // If the id is 0, the hub chooses one.
  bool previous = false;
  bool puts = true;
  bool deletions = true;
  bool fragments = false;
  bool progress_notify = false;
  // Send progress notifications even while `start` is still in the future, which etcd doesn't do.
  bool progress_before_start = false;
  bool token_expired = false;  // The stream's token has expired, so reject the watcher.
  // Kept alive as long as the watcher exists, for example to hold a memory reservation.
  std::shared_ptr<void> hold = nullptr;
};

enum class WatchRejection : uint8_t {
  kCompacted,
  kEmptyRange,
  kDuplicateId,
  kTooMany,
  kUnauthenticated,
  kInvalidToken,
  kPermissionDenied
};

// Events for one watcher: complete revisions, in order.
struct WatchEvents {
  int64_t id = 0;
  // The revision for the response header. With these events, the watcher has everything up to this
  // revision. Reporting the store's newest revision instead would make clients that resume from the
  // header's revision miss events.
  Revision revision = 0;
  bool previous = false;
  bool fragments = false;
  std::span<const SharedEvent* const> events;
};

// A watcher that has not received all applied revisions.
struct LaggingWatcher {
  std::string address = {};  // The address of the watcher's client.
  uint16_t port = 0;
  std::string user = {};
  std::string key = {};  // The first key of the watched range.
  Revision behind = 0;
  bool blocked = false;  // The client does not read fast enough.
};

// Receives the responses for one stream, in order. Called on the hub's loop; must not block.
class WatchSink {
 public:
  virtual ~WatchSink() = default;
  // Whether the sink is applying backpressure. It must call WatchHub::Resume when that ends.
  virtual bool full() const = 0;
  // Whether there is memory for events of this size. If not, the hub asks again a little later.
  virtual bool HasRoom(size_t /*bytes*/) const { return true; }
  virtual void Created(int64_t id, Revision revision) = 0;
  virtual void Refused(WatchRejection refusal, Revision revision) = 0;
  virtual void Canceled(int64_t id, Revision revision) = 0;
  virtual void Compacted(int64_t id, Revision compacted) = 0;
  virtual void Failed(int64_t id, const absl::Status& status) = 0;
  virtual void OnEvents(const WatchEvents& events) = 0;
  // Reports that watcher `id` has received everything up to `revision`. If `id` is unset, this
  // holds for all watchers of the stream.
  virtual void Progress(std::optional<int64_t> id, Revision revision) = 0;
  // Called when the hub has handled a create, cancel or progress request. The stream may then read
  // the client's next request.
  virtual void Handled() = 0;
  virtual void NameClient(LaggingWatcher&) const {}  // Fills in the address, port and user.
};

struct WatchHubOptions {
  size_t recent_bytes_max = size_t{16} << 20;    // Memory for recent revisions.
  size_t inbox_bytes_max = size_t{16} << 20;     // Memory for events queued for the hub.
  size_t page_events = 1000;                     // Events per page of the history.
  size_t page_bytes = size_t{1} << 20;           // Bytes per page of the history, and per response.
  size_t watcher_bytes_max = size_t{512} << 20;  // Memory for all watchers together.
  // Limits the total length of the per-watcher event lists that WatchHub::Advance builds. A
  // watcher's list may always hold `page_events` events, regardless of this limit.
  size_t gathered_events_max = size_t{8} << 20;
};

class WatchHub {
 public:
  using StreamId = uint64_t;

  // `store` and `work` must outlive the hub. `work` may run tasks in any order.
  WatchHub(Runtime* runtime, KvStore* store, Executor* work, const WatchHubOptions& options);
  ~WatchHub();

  // Opens a stream. Idle watchers that asked for progress notifications get one every
  // `progress_interval`. If `principal` is set, a watcher needs read permission for its keys, and
  // fails when that permission is revoked.
  StreamId Open(std::shared_ptr<WatchSink> sink, absl::Duration progress_interval,
                std::optional<Principal> principal = std::nullopt);
  void CreateWatcher(StreamId stream, WatchSpec spec);
  void Cancel(StreamId stream, int64_t id);
  void RequestProgress(StreamId stream);
  void Resume(StreamId stream);  // Call this when the stream's sink is no longer full.
  // Removes the stream and its watchers. The sink may still get a few calls.
  void Close(StreamId stream);

  // Cancels the watchers that have lost their permission. Call it after the users have changed.
  void CheckPermissions();

  // Stops all notifications. A page of the history may still be read in the background.
  void Stop();

  struct Counts {
    size_t streams = 0;
    size_t watchers = 0;
    size_t slow = 0;            // Watchers that are not synced.
    size_t pending_events = 0;  // Applied events that the hub has not processed yet.
    uint64_t events_sent = 0;   // Events sent, counted once per watcher.
  };
  Counts counts() const;
  // Calls `done` on the hub's loop with up to `most` watchers that are furthest behind. If the hub
  // has been stopped, `done` is never called.
  void FindLagging(size_t most, absl::AnyInvocable<void(std::vector<LaggingWatcher>) &&> done);

 private:
  class Inbox;
  // A page of history: the events for `keys` in the revisions [first, through].
  struct Page {
    absl::Status status = absl::OkStatus();
    WatchedKeys keys;
    Revision first = 0;
    Revision through = 0;
    Revision compacted = 0;  // If `first` has been compacted, the compaction revision. Otherwise 0.
    bool shared = false;     // The page was read for more than one watcher.
    std::vector<RevisionEvents> revisions = {};
  };
  using WithPage = absl::AnyInvocable<void(Page) &&>;
  struct Gathered {
    Watcher* watcher = nullptr;
    std::vector<const SharedEvent*> events;
  };

#define KV_HUB_LOOP ABSL_EXCLUSIVE_LOCKS_REQUIRED(*loop_)
  void Post(absl::AnyInvocable<void() &&> task);
  void PostFor(StreamId id, auto task);  // Drops `task` if the stream is closed by then.
  WatchStream* Find(StreamId id) KV_HUB_LOOP;
  void OnCreateWatcher(WatchStream& stream, WatchSpec spec) KV_HUB_LOOP;
  std::optional<WatchRejection> CheckSpec(const WatchStream& stream,
                                          const WatchSpec& spec) const KV_HUB_LOOP;
  void CancelUnauthorized() KV_HUB_LOOP;
  void ScheduleProgress(StreamId id, absl::Duration interval) KV_HUB_LOOP;
  void NotifyProgress(WatchStream& stream) KV_HUB_LOOP;
  bool IsCurrent(const Watcher& watcher) const KV_HUB_LOOP;

  void OnApplied(AppliedRevisions applied) KV_HUB_LOOP;
  void CatchUp() KV_HUB_LOOP;
  void SkipBelow(Revision next) KV_HUB_LOOP;
  void Advance(std::vector<RevisionEvents> revisions, Revision through) KV_HUB_LOOP;
  void Gather(const SharedEvent& event) KV_HUB_LOOP;
  void TrimRecent() KV_HUB_LOOP;

  void SetWantsEvents(bool events) KV_HUB_LOOP;
  void SkipTo(Revision revision) KV_HUB_LOOP;
  WatcherList& ListOf(const Watcher& watcher) KV_HUB_LOOP;
  void Move(Watcher& watcher, Watcher::State state) KV_HUB_LOOP;
  void Unlink(Watcher& watcher) KV_HUB_LOOP;
  void Erase(Watcher& watcher) KV_HUB_LOOP;
  bool MaySend(const Watcher& watcher, std::span<const SharedEvent* const> events) KV_HUB_LOOP;
  void Unblock(WatchStream& stream) KV_HUB_LOOP;
  void PollForMemory() KV_HUB_LOOP;
  void ScheduleSync() KV_HUB_LOOP;
  void SyncWatchers() KV_HUB_LOOP;
  std::vector<Watcher*> FirstUnsynced() const KV_HUB_LOOP;
  void SendRecent(WatchedKeys keys, Revision first) KV_HUB_LOOP;
  void SendHistory(Page page) KV_HUB_LOOP;
  void SendPage(const Page& page, std::span<const SharedEvent* const> events) KV_HUB_LOOP;
  void Send(Watcher& watcher, std::span<const SharedEvent* const> events,
            Revision through) KV_HUB_LOOP;
  void ReadPage(WatchedKeys keys, Revision first, Revision last, WithPage on_page) KV_HUB_LOOP;
#undef KV_HUB_LOOP

  KvStore* const store_;
  Executor* const work_;
  const WatchHubOptions options_;
  const std::shared_ptr<Inbox> inbox_;

  std::atomic<StreamId> last_stream_ = 0;
  std::atomic<size_t> streams_open_ = 0;
  std::atomic<size_t> watchers_open_ = 0;
  std::atomic<size_t> watchers_slow_ = 0;
  std::atomic<uint64_t> events_sent_ = 0;

  // Synced watchers have received all events up to this revision.
  Revision revision_ ABSL_GUARDED_BY(*loop_) = 0;
  // The newest revision that the hub knows to be applied. If it is above revision_, the hub has to
  // catch up from the history.
  Revision applied_ ABSL_GUARDED_BY(*loop_) = 0;
  std::unordered_map<StreamId, std::unique_ptr<WatchStream>> streams_ ABSL_GUARDED_BY(*loop_);
  WatcherIndex synced_ ABSL_GUARDED_BY(*loop_);
  WatcherList unsynced_ ABSL_GUARDED_BY(*loop_);
  // Streams waiting for memory, oldest first. PollForMemory's timer runs while this is non-empty.
  std::vector<StreamId> waiting_for_memory_ ABSL_GUARDED_BY(*loop_);
  size_t watcher_bytes_ ABSL_GUARDED_BY(*loop_) = 0;
  // All events of the revisions (recent_after_, revision_], in order.
  std::deque<SharedEvent> recent_ ABSL_GUARDED_BY(*loop_);
  Revision recent_after_ ABSL_GUARDED_BY(*loop_) = 0;
  size_t recent_bytes_ ABSL_GUARDED_BY(*loop_) = 0;
  // The events that Advance is about to send, by watcher. Kept between calls to save allocations.
  std::vector<Gathered> gathered_ ABSL_GUARDED_BY(*loop_);
  size_t gathered_count_ ABSL_GUARDED_BY(*loop_) = 0;
  // A page is being read for the hub itself.
  bool reading_for_hub_ ABSL_GUARDED_BY(*loop_) = false;
  // A page is being read for the unsynced watchers.
  bool reading_for_watchers_ ABSL_GUARDED_BY(*loop_) = false;
  bool sync_posted_ ABSL_GUARDED_BY(*loop_) = false;
  bool oldest_first_ ABSL_GUARDED_BY(*loop_) = false;  // Alternates on each page; see SyncWatchers.
  // The users and roles against which all watchers were last checked.
  std::shared_ptr<const Users> users_ ABSL_GUARDED_BY(*loop_);

  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv
