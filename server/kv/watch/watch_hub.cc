#include "server/kv/watch/watch_hub.h"

#include <algorithm>
#include <map>
#include <numeric>
#include <utility>

#include "base/coverage.h"
#include "server/kv/errors.h"

namespace kv {
namespace {

// Limits how many unsynced watchers share one page of history, by their total memory (about 15,000
// watchers). This bounds the size of the page's WatchedKeys and the running time of SendPage.
constexpr size_t kWatcherBytesPerPage = size_t{5} << 20;

constexpr absl::Duration kMemoryPollInterval = absl::Milliseconds(5);
// PollForMemory unblocks streams only until their combined need reaches this many bytes. Any
// further streams would just run out of memory and block again.
constexpr size_t kBytesPerPoll = size_t{16} << 20;

size_t CostOf(const KeyRange& range) {
  // Estimate the watcher's memory, including its entries in the stream and in the index.
  return sizeof(Watcher) + 128 + 2 * (range.first.size() + range.end.size());
}

// Whether the range is [key, key + "\0"), which contains exactly one key.
bool IsOneKey(const KeyRange& range) {
  return range.end.size() == range.first.size() + 1 && range.end.back() == '\0' &&
         range.end.starts_with(range.first);
}

// Indexes a page of history by key, so that a watcher finds its events without scanning them all.
class PageIndex {
 public:
  // `events` must be in the order of the history, and must outlive the index.
  explicit PageIndex(std::span<const SharedEvent* const> events)
      : events_(events), by_key_(events.size()) {
    std::iota(by_key_.begin(), by_key_.end(), 0);
    std::ranges::sort(by_key_, {}, [events](size_t i) -> const auto& { return events[i]->key(); });
  }

  // Returns the events that the watcher wants and has not received yet, in revision order.
  std::vector<const SharedEvent*> EventsFor(const Watcher& watcher) const {
    const auto begin = std::ranges::partition_point(
        by_key_, [&](size_t i) { return events_[i]->key() < watcher.range.first; });
    const auto end = std::partition_point(
        begin, by_key_.end(), [&](size_t i) { return watcher.Covers(events_[i]->key()); });
    std::vector<size_t> found(begin, end);
    std::ranges::sort(found);
    std::vector<const SharedEvent*> missing;
    for (const size_t i : found) {
      const SharedEvent* const event = events_[i];
      if (event->revision() >= watcher.next && watcher.Wants(event->deletion())) {
        missing.push_back(event);
      }
    }
    return missing;
  }

 private:
  const std::span<const SharedEvent* const> events_;
  std::vector<size_t> by_key_;  // Positions in `events_`.
};

}  // namespace

// Only the hub's loop uses this struct.
struct WatchStream {
  // Returns the header revision for a response without events: `revision`, or the highest one that
  // this stream has already sent if that is greater.
  Revision HeaderRevision(Revision revision) {
    header_revision = std::max(header_revision, revision);
    return header_revision;
  }

  WatchHub::StreamId id = 0;
  std::shared_ptr<WatchSink> sink;
  absl::Duration progress_interval;
  std::optional<Principal> principal;
  bool progress_notify = false;  // Whether the timer for progress notifications runs.
  int64_t next_id = 0;
  // The highest revision sent in a response header so far. Only a response with events may go back
  // to a lower revision.
  Revision header_revision = 0;
  // Watchers by id. Not a hash table, because clients choose the ids and could force collisions.
  std::map<int64_t, std::unique_ptr<Watcher>> watchers;
  WatcherList blocked;      // Watchers that wait until the sink accepts events.
  size_t wanted_bytes = 0;  // How much memory the stream is waiting for, or 0 if it isn't waiting.
};

// Passes events from the apply loop to the hub. May outlive the hub.
class WatchHub::Inbox final : public ApplyListener, public std::enable_shared_from_this<Inbox> {
 public:
  Inbox(WatchHub* hub, size_t bytes_max) : hub_(hub), bytes_max_(bytes_max) {}

  bool WantsEvents() const override { return wanted.load(); }

  void OnApplied(AppliedRevisions applied) override {
    size_t bytes = 0;
    size_t count = 0;
    for (const RevisionEvents& revision : applied.events) {
      count += revision.events.size();
      for (const KeyEvent& event : revision.events) bytes += MemoryOf(event);
    }
    // If the inbox is full, drop the events. The hub will read them from the history.
    if (bytes > 0 && bytes_ + bytes > bytes_max_) {
      COVER("watch.hub_cannot_follow");
      applied.complete = false;
      applied.events.clear();
      bytes = count = 0;
    }
    bytes_ += bytes;
    pending_events += count;
    handle.Post([self = shared_from_this(), applied = std::move(applied), bytes, count]() mutable {
      self->bytes_ -= bytes;
      self->pending_events -= count;
      self->hub_->loop_->AssertCurrent();
      self->hub_->OnApplied(std::move(applied));
    });
  }

  std::atomic<bool> wanted = false;
  std::atomic<size_t> pending_events = 0;  // Events that the hub has not processed yet.
  LoopHandle handle;

 private:
  WatchHub* const hub_;  // The hub is alive while `handle` is open.
  const size_t bytes_max_;
  std::atomic<size_t> bytes_ = 0;  // Memory for events that the hub has not processed yet.
};

WatchHub::WatchHub(Runtime* runtime, KvStore* store, Executor* work, const WatchHubOptions& options)
    : store_(store),
      work_(work),
      options_(options),
      inbox_(std::make_shared<Inbox>(this, options.inbox_bytes_max)),
      synced_(KeyedHash{runtime->Random(), runtime->Random()}),
      loop_(runtime->NewLoop("watch")) {
  inbox_->handle.Open(loop_.get());
  store_->SetApplyListener(inbox_);
}

WatchHub::~WatchHub() { Stop(); }

void WatchHub::Stop() {
  // A closed handle means that Stop has run before, and store_ may have been destroyed since.
  if (!inbox_->handle.With([](Loop&) {})) return;
  store_->SetApplyListener(nullptr);
  inbox_->handle.Close();
  loop_->Stop();
}

void WatchHub::Post(absl::AnyInvocable<void() &&> task) { inbox_->handle.Post(std::move(task)); }

WatchHub::Counts WatchHub::counts() const {
  return {.streams = streams_open_,
          .watchers = watchers_open_,
          .slow = watchers_slow_,
          .pending_events = inbox_->pending_events,
          .events_sent = events_sent_};
}

void WatchHub::FindLagging(size_t most,
                           absl::AnyInvocable<void(std::vector<LaggingWatcher>) &&> done) {
  Post([this, most, done = std::move(done)]() mutable {
    loop_->AssertCurrent();
    std::vector<const Watcher*> all;
    const auto add = [&all, revision = revision_](const WatcherList& list) {
      for (const Watcher* each = list.front(); each != nullptr; each = each->after) {
        if (each->next <= revision) all.push_back(each);
      }
    };
    add(unsynced_);
    for (const auto& [id, stream] : streams_) add(stream->blocked);
    std::vector<LaggingWatcher> slowest(std::min(most, all.size()));
    std::ranges::partial_sort(all, all.begin() + std::ssize(slowest), {}, &Watcher::next);
    for (size_t i = 0; i < slowest.size(); ++i) {
      slowest[i] = {.key = all[i]->range.first,
                    .behind = revision_ - all[i]->next + 1,
                    .blocked = all[i]->state == Watcher::State::kBlocked};
      all[i]->stream->sink->NameClient(slowest[i]);
    }
    std::move(done)(std::move(slowest));
  });
}

// ---- Streams and their requests ----

WatchHub::StreamId WatchHub::Open(std::shared_ptr<WatchSink> sink, absl::Duration progress_interval,
                                  std::optional<Principal> principal) {
  const StreamId id = ++last_stream_;
  Post([this, id, sink = std::move(sink), progress_interval,
        principal = std::move(principal)]() mutable {
    loop_->AssertCurrent();
    auto stream = std::make_unique<WatchStream>();
    stream->id = id;
    stream->sink = std::move(sink);
    stream->progress_interval = progress_interval;
    stream->principal = std::move(principal);
    streams_.emplace(id, std::move(stream));
    streams_open_ = streams_.size();
  });
  return id;
}

WatchStream* WatchHub::Find(StreamId id) {
  const auto at = streams_.find(id);
  return at == streams_.end() ? nullptr : at->second.get();
}

void WatchHub::PostFor(StreamId id, auto task) {
  Post([this, id, run = std::move(task)]() mutable {
    loop_->AssertCurrent();
    if (WatchStream* stream = Find(id)) run(*stream);
  });
}

void WatchHub::CreateWatcher(StreamId stream, WatchSpec spec) {
  PostFor(stream, [this, spec = std::move(spec)](WatchStream& found) mutable {
    loop_->AssertCurrent();
    OnCreateWatcher(found, std::move(spec));
  });
}

std::optional<WatchRejection> WatchHub::CheckSpec(const WatchStream& stream,
                                                  const WatchSpec& spec) const {
  if (spec.start < 0) return WatchRejection::kCompacted;
  if (spec.token_expired) return WatchRejection::kInvalidToken;
  if (stream.principal) {
    const Permissions permissions(users_, *stream.principal);
    if (!permissions.CheckAuthenticated().ok()) {
      return stream.principal->anonymous() ? WatchRejection::kUnauthenticated
                                           : WatchRejection::kInvalidToken;
    }
    if (!permissions.CheckRead(spec.range).ok()) return WatchRejection::kPermissionDenied;
  }
  if (spec.range.empty()) return WatchRejection::kEmptyRange;
  if (spec.id != 0 && stream.watchers.contains(spec.id)) return WatchRejection::kDuplicateId;
  if (watcher_bytes_ + CostOf(spec.range) > options_.watcher_bytes_max) {
    return WatchRejection::kTooMany;
  }
  return std::nullopt;
}

void WatchHub::CheckPermissions() {
  Post([this] {
    loop_->AssertCurrent();
    CancelUnauthorized();
  });
}

// Cancels watchers that have lost their read permission. Call it after reading events and before
// sending them, so that no event written after a revocation is sent.
void WatchHub::CancelUnauthorized() {
  std::shared_ptr<const Users> newest = store_->users();
  if (newest == users_) return;
  users_ = std::move(newest);
  for (const auto& [id, stream] : streams_) {
    if (!stream->principal) continue;
    const Permissions permissions(users_, *stream->principal);
    if (permissions.unlimited()) continue;
    for (auto next = stream->watchers.begin(); next != stream->watchers.end();) {
      Watcher& watcher = *next->second;
      ++next;  // Advance first, because Erase invalidates the iterator.
      const absl::Status allowed =
          watcher.one_key
              ? permissions.CheckKeys(Permissions::Access::kRead, watcher.range.first, {})
              : permissions.CheckRead(watcher.range);
      if (allowed.ok()) continue;
      stream->sink->Failed(watcher.id, PermissionDeniedError());
      Erase(watcher);
    }
  }
}

void WatchHub::OnCreateWatcher(WatchStream& stream, WatchSpec spec) {
  CancelUnauthorized();
  // Ask for events before reading the state, so that the hub is notified of every later revision.
  SetWantsEvents(true);
  const AppliedState state = store_->applied_state();
  if (watchers_open_ == 0 && state.revision > revision_) {
    // There were no watchers until now, so nobody needs the events that the hub has missed. Jump to
    // the newest revision.
    SkipTo(state.revision);
    applied_ = std::max(applied_, revision_);
  }
  if (const std::optional<WatchRejection> refusal = CheckSpec(stream, spec)) {
    if (watchers_open_ == 0) SetWantsEvents(false);
    stream.sink->Refused(*refusal, stream.HeaderRevision(state.revision));
    stream.sink->Handled();
    return;
  }

  auto owned = std::make_unique<Watcher>();
  Watcher& watcher = *owned;
  watcher.one_key = IsOneKey(spec.range);
  watcher.range = std::move(spec.range);
  if (watcher.one_key) watcher.range.end = {};
  watcher.stream = &stream;
  watcher.hold = std::move(spec.hold);
  watcher.begun = spec.start <= state.revision || spec.progress_before_start;
  watcher.next = spec.start == 0 ? state.revision + 1 : spec.start;
  watcher.previous = spec.previous;
  watcher.puts = spec.puts;
  watcher.deletions = spec.deletions;
  watcher.fragments = spec.fragments;
  watcher.progress_notify = watcher.progress_due = spec.progress_notify;
  watcher.id = spec.id;
  if (watcher.id == 0) {
    while (stream.watchers.contains(stream.next_id)) ++stream.next_id;
    watcher.id = stream.next_id++;
  }
  stream.watchers.emplace(watcher.id, std::move(owned));
  watcher_bytes_ += CostOf(watcher.range);
  ++watchers_open_;
  ++watchers_slow_;
  unsynced_.PushBack(watcher);

  stream.sink->Created(watcher.id, stream.HeaderRevision(state.revision));
  if (watcher.next < state.compacted) {
    stream.sink->Compacted(watcher.id, state.compacted);
    Erase(watcher);
  } else if (watcher.next > revision_) {
    Move(watcher, Watcher::State::kSynced);
  } else {
    ScheduleSync();
  }
  if (spec.progress_notify && !stream.progress_notify) {
    stream.progress_notify = true;
    ScheduleProgress(stream.id, stream.progress_interval);
  }
  stream.sink->Handled();
}

void WatchHub::Cancel(StreamId stream, int64_t id) {
  PostFor(stream, [this, id](WatchStream& found) {
    loop_->AssertCurrent();
    if (const auto at = found.watchers.find(id); at != found.watchers.end()) {
      Erase(*at->second);
      found.sink->Canceled(id, found.HeaderRevision(store_->applied_state().revision));
    }
    found.sink->Handled();
  });
}

// Whether the watcher has received everything up to revision_, and isn't waiting for a start
// revision in the future. Only then may it get a progress notification.
bool WatchHub::IsCurrent(const Watcher& watcher) const {
  return watcher.state == Watcher::State::kSynced && (watcher.begun || watcher.next <= revision_);
}

void WatchHub::RequestProgress(StreamId stream) {
  PostFor(stream, [this](WatchStream& found) {
    loop_->AssertCurrent();
    // As in etcd, respond only if every watcher on the stream is up to date. The reported revision
    // must also be no lower than one that the stream has already sent.
    bool all_current =
        !found.watchers.empty() && !found.sink->full() && revision_ >= found.header_revision;
    for (auto at = found.watchers.begin(); all_current && at != found.watchers.end(); ++at) {
      all_current = IsCurrent(*at->second);
    }
    if (all_current) found.sink->Progress(std::nullopt, found.HeaderRevision(revision_));
    found.sink->Handled();
  });
}

void WatchHub::ScheduleProgress(StreamId id, absl::Duration interval) {
  loop_->PostAfter(interval, [this, id, interval] {
    loop_->AssertCurrent();
    WatchStream* stream = Find(id);
    if (stream == nullptr) return;
    NotifyProgress(*stream);
    ScheduleProgress(id, interval);
  });
}

void WatchHub::NotifyProgress(WatchStream& stream) {
  for (const auto& [id, watcher] : stream.watchers) {
    if (!watcher->progress_notify) continue;
    // Notify a watcher that was idle for the whole interval and is up to date, unless the stream's
    // header revision would go backwards or its sink is full.
    if (watcher->progress_due && IsCurrent(*watcher) && revision_ >= stream.header_revision &&
        !stream.sink->full()) {
      stream.sink->Progress(id, stream.HeaderRevision(revision_));
    }
    watcher->progress_due = true;
  }
}

void WatchHub::Resume(StreamId stream) {
  PostFor(stream, [this](WatchStream& found) {
    loop_->AssertCurrent();
    Unblock(found);
  });
}

void WatchHub::Close(StreamId stream) {
  PostFor(stream, [this, stream](WatchStream& found) {
    loop_->AssertCurrent();
    while (!found.watchers.empty()) Erase(*found.watchers.begin()->second);
    streams_.erase(stream);
    streams_open_ = streams_.size();
  });
}

// ---- States of a watcher ----

void WatchHub::SetWantsEvents(bool events) {
  inbox_->wanted = events;
  if (!events) SkipTo(revision_);
}

// Sets revision_ without sending events. Also clears the recent_ cache, which would otherwise have
// a gap.
void WatchHub::SkipTo(Revision revision) {
  revision_ = recent_after_ = revision;
  recent_.clear();
  recent_bytes_ = 0;
}

// Returns the list that holds an unsynced or blocked watcher.
WatcherList& WatchHub::ListOf(const Watcher& watcher) {
  if (watcher.state == Watcher::State::kBlocked) return watcher.stream->blocked;
  return unsynced_;
}

void WatchHub::Unlink(Watcher& watcher) {
  if (watcher.state == Watcher::State::kSynced) return synced_.Remove(watcher);
  ListOf(watcher).Remove(watcher);
  --watchers_slow_;
}

void WatchHub::Move(Watcher& watcher, Watcher::State state) {
  Unlink(watcher);
  watcher.state = state;
  if (state == Watcher::State::kSynced) return synced_.Add(watcher);
  ListOf(watcher).PushBack(watcher);
  ++watchers_slow_;
}

void WatchHub::Erase(Watcher& watcher) {
  Unlink(watcher);
  watcher_bytes_ -= CostOf(watcher.range);
  const size_t remaining = --watchers_open_;
  if (remaining == 0) SetWantsEvents(false);
  watcher.stream->watchers.erase(watcher.id);
}

// Whether the watcher's sink can take `events` now. If not, the caller must block the watcher. If
// the reason is a lack of memory, this also queues the stream for PollForMemory.
bool WatchHub::MaySend(const Watcher& watcher, std::span<const SharedEvent* const> events) {
  WatchStream& stream = *watcher.stream;
  if (stream.sink->full()) return false;
  size_t bytes = 0;
  for (const SharedEvent* event : events) bytes += event->EncodedBytesMax(watcher.previous);
  if (bytes == 0 || stream.sink->HasRoom(bytes)) return true;
  COVER("watch.waits_for_room");
  if (waiting_for_memory_.empty()) PollForMemory();
  if (stream.wanted_bytes == 0) waiting_for_memory_.push_back(stream.id);
  stream.wanted_bytes = bytes;
  return false;
}

void WatchHub::Unblock(WatchStream& stream) {
  while (Watcher* watcher = stream.blocked.front()) Move(*watcher, Watcher::State::kUnsynced);
  ScheduleSync();
}

void WatchHub::PollForMemory() {
  loop_->PostAfter(kMemoryPollInterval, [this] {
    loop_->AssertCurrent();
    size_t bytes = 0;
    for (const StreamId id : std::exchange(waiting_for_memory_, {})) {
      WatchStream* const stream = Find(id);
      if (stream == nullptr) continue;
      if (bytes < kBytesPerPoll && stream->sink->HasRoom(stream->wanted_bytes)) {
        bytes += std::exchange(stream->wanted_bytes, 0);
        Unblock(*stream);
      } else {
        waiting_for_memory_.push_back(id);
      }
    }
    if (!waiting_for_memory_.empty()) PollForMemory();
  });
}

// ---- Revisions from the apply loop ----

void WatchHub::OnApplied(AppliedRevisions applied) {
  applied_ = std::max(applied_, applied.after);
  if (applied.after <= revision_) return;
  // Use the events if they continue from revision_ without a gap. Otherwise, read the history.
  if (applied.complete && applied.before <= revision_) {
    Advance(std::move(applied.events), applied.after);
  } else {
    CatchUp();
  }
}

// Reads the revisions that the hub itself has missed from the history, one page at a time.
void WatchHub::CatchUp() {
  if (reading_for_hub_ || applied_ <= revision_) return;
  COVER("watch.hub_reads_history");
  reading_for_hub_ = true;
  ReadPage(WatchedKeys(), revision_ + 1, applied_, [this](Page page) {
    loop_->AssertCurrent();
    reading_for_hub_ = false;
    if (!page.status.ok()) {
      // Skip the unreadable page. Each watcher rereads its own keys, and fails if it cannot.
      if (page.through > revision_) SkipBelow(page.through + 1);
    } else if (page.compacted > revision_ + 1) {
      COVER("watch.hub_meets_compaction");
      SkipBelow(page.compacted);
    } else if (page.compacted == 0 && page.through > revision_) {
      Advance(std::move(page.revisions), page.through);
    }
    CatchUp();
    ScheduleSync();
  });
}

// Skips the revisions below `next`, which the hub cannot read. Synced watchers that need any of
// them become unsynced.
void WatchHub::SkipBelow(Revision next) {
  for (const auto& [id, stream] : streams_) {
    for (const auto& [watcher_id, watcher] : stream->watchers) {
      if (watcher->state != Watcher::State::kSynced) continue;
      watcher->next = std::max(watcher->next, revision_ + 1);
      if (watcher->next < next) Move(*watcher, Watcher::State::kUnsynced);
    }
  }
  SkipTo(next - 1);
}

// Sends newly applied revisions to the synced watchers, and moves revision_ to `through`.
void WatchHub::Advance(std::vector<RevisionEvents> revisions, Revision through) {
  CancelUnauthorized();
  const Revision previous_revision = revision_;
  gathered_count_ = 0;
  for (RevisionEvents& revision : revisions) {
    if (revision.revision <= previous_revision) continue;
    for (KeyEvent& event : revision.events) {
      recent_.emplace_back(revision.revision, std::move(event));
      recent_bytes_ += recent_.back().memory();
      Gather(recent_.back());
    }
  }
  revision_ = through;
  for (size_t i = 0; i < gathered_count_; ++i) {
    Gathered& gathered = gathered_[i];
    Watcher& watcher = *gathered.watcher;
    watcher.gathered = 0;
    const bool full = !MaySend(watcher, gathered.events);
    const bool dropped_by_gather = gathered.events.empty();
    if (full || dropped_by_gather) {
      COVER("watch.stalls_in_step");
      watcher.next = std::max(watcher.next, previous_revision + 1);
      watcher.begun = true;
      Move(watcher, full ? Watcher::State::kBlocked : Watcher::State::kUnsynced);
      if (!full) ScheduleSync();
    } else {
      Send(watcher, gathered.events, through);
    }
    gathered.events.clear();
    // The list is reused, so release its memory only if it has grown unusually large.
    if (gathered.events.capacity() > 4 * options_.page_events) gathered.events.shrink_to_fit();
  }
  TrimRecent();
}

// Appends `event` to the gathered_ list of each synced watcher that wants it.
void WatchHub::Gather(const SharedEvent& event) {
  synced_.ForEach(event.key(), [this, &event](Watcher& watcher) {
    loop_->AssertCurrent();
    if (event.revision() < watcher.next || !watcher.Wants(event.deletion())) return;
    if (watcher.gathered == 0) {
      if (gathered_count_ == gathered_.size()) gathered_.emplace_back();
      gathered_[gathered_count_].watcher = &watcher;
      watcher.gathered = static_cast<uint32_t>(++gathered_count_);
    } else if (gathered_[watcher.gathered - 1].events.empty()) {
      return;  // The list grew too long and was dropped (see below).
    }
    std::vector<const SharedEvent*>& events = gathered_[watcher.gathered - 1].events;
    events.push_back(&event);
    // Drop a list that grows too long. Its watcher becomes unsynced and catches up page by page.
    if (events.size() > options_.page_events &&
        events.size() * gathered_count_ > options_.gathered_events_max) {
      events = std::vector<const SharedEvent*>();
    }
  });
}

void WatchHub::TrimRecent() {
  while (recent_bytes_ > options_.recent_bytes_max && !recent_.empty()) {
    recent_after_ = recent_.front().revision();
    while (!recent_.empty() && recent_.front().revision() == recent_after_) {
      recent_bytes_ -= recent_.front().memory();
      recent_.pop_front();
    }
  }
}

// ---- Unsynced watchers ----

void WatchHub::ScheduleSync() {
  if (sync_posted_ || reading_for_watchers_ || unsynced_.empty()) return;
  sync_posted_ = true;
  loop_->Post([this] {
    loop_->AssertCurrent();
    sync_posted_ = false;
    SyncWatchers();
  });
}

// Returns the unsynced watchers that have waited longest, as many as may share a page.
std::vector<Watcher*> WatchHub::FirstUnsynced() const {
  std::vector<Watcher*> first;
  size_t bytes = 0;
  for (Watcher* each = unsynced_.front(); each != nullptr && bytes < kWatcherBytesPerPage;
       each = each->after) {
    bytes += CostOf(each->range);
    first.push_back(each);
  }
  return first;
}

// Sends one page of events to unsynced watchers, then reschedules itself so that the loop's other
// tasks can run in between.
void WatchHub::SyncWatchers() {
  if (reading_for_watchers_) return;
  std::vector<const Watcher*> behind;
  for (Watcher* watcher : FirstUnsynced()) {
    if (watcher->next > revision_) {
      Move(*watcher, Watcher::State::kSynced);
    } else if (watcher->stream->sink->full()) {
      Move(*watcher, Watcher::State::kBlocked);
    } else {
      behind.push_back(watcher);
    }
  }
  if (behind.empty()) return ScheduleSync();
  // Alternate between two ways to choose the watcher that the page starts at. Choosing the one
  // furthest behind lets it catch up with the others and share their pages. Choosing the one that
  // has waited longest ensures that no watcher starves.
  oldest_first_ = !oldest_first_;
  const Watcher* const chosen =
      oldest_first_ ? std::ranges::min(behind, {}, &Watcher::next) : behind.front();
  const Revision first = chosen->next;
  const auto max_distance = static_cast<Revision>(options_.page_events * View::kSkippedPerEvent);
  // Keep only the watchers that can share a page with `chosen`: those that need the same revision
  // next, or one not far after it.
  std::erase_if(behind, [=](const Watcher* watcher) {
    if (chosen->alone || watcher->alone) return watcher != chosen;
    return watcher->next < first || watcher->next - first >= max_distance;
  });
  if (first > recent_after_) {
    SendRecent(WatchedKeys(behind), first);
    return ScheduleSync();
  }
  reading_for_watchers_ = true;
  ReadPage(WatchedKeys(behind), first, revision_, [this, shared = behind.size() > 1](Page page) {
    loop_->AssertCurrent();
    reading_for_watchers_ = false;
    page.shared = shared;
    SendHistory(std::move(page));
    ScheduleSync();
  });
}

// Sends a page that begins at revision `first`, taking its events from the recent_ cache.
void WatchHub::SendRecent(WatchedKeys keys, Revision first) {
  Page page{.keys = std::move(keys), .first = first, .through = revision_};
  std::vector<const SharedEvent*> events;
  size_t bytes = 0;
  for (auto at = std::ranges::lower_bound(recent_, first, {}, &SharedEvent::revision);
       at != recent_.end(); ++at) {
    const bool page_is_full = bytes >= options_.page_bytes || events.size() >= options_.page_events;
    if (page_is_full && at->revision() != events.back()->revision()) {
      page.through = at->revision() - 1;
      break;
    }
    if (!page.keys.Contains(at->key())) continue;
    bytes += at->bytes();
    events.push_back(&*at);
  }
  COVER("watch.told_from_recent");
  SendPage(page, events);
}

// Sends a page that was read from the store.
void WatchHub::SendHistory(Page page) {
  CancelUnauthorized();
  std::deque<SharedEvent> shared;
  std::vector<const SharedEvent*> events;
  for (RevisionEvents& revision : page.revisions) {
    for (KeyEvent& event : revision.events) {
      events.push_back(&shared.emplace_back(revision.revision, std::move(event)));
    }
  }
  SendPage(page, events);
}

// Sends the page's `events` to the unsynced watchers that need them next.
void WatchHub::SendPage(const Page& page, std::span<const SharedEvent* const> events) {
  const PageIndex index(events);
  for (Watcher* each : FirstUnsynced()) {
    Watcher& watcher = *each;
    if (page.compacted > watcher.next) {
      COVER("watch.compacted_while_behind");
      watcher.stream->sink->Compacted(watcher.id, page.compacted);
      Erase(watcher);
      continue;
    }
    // The page is empty because its first revision was compacted. This watcher needs only revisions
    // that still exist, so it waits for a later page.
    if (page.compacted != 0) continue;
    if (watcher.next < page.first || watcher.next > page.through) continue;
    // If the page doesn't cover all of this watcher's keys, the watcher waits for a later page.
    if (!page.keys.Includes(watcher)) continue;
    // If a shared page could not be read, another watcher's keys may be the corrupt ones. So retry
    // with a page for this watcher alone, and fail the watcher only if that read fails too.
    watcher.alone = !page.status.ok();
    if (!page.status.ok()) {
      if (page.shared) continue;
      watcher.stream->sink->Failed(watcher.id, page.status);
      Erase(watcher);
      continue;
    }
    const std::vector<const SharedEvent*> missing = index.EventsFor(watcher);
    if (!MaySend(watcher, missing)) {
      Move(watcher, Watcher::State::kBlocked);
      continue;
    }
    Send(watcher, missing, page.through);
    watcher.next = page.through + 1;
    Move(watcher, watcher.next > revision_ ? Watcher::State::kSynced : Watcher::State::kUnsynced);
  }
}

// Sends `events` in responses of about page_bytes, never splitting a revision. The last response
// reports revision `through` in its header, so `events` must include every event that the watcher
// still needs up to that revision.
void WatchHub::Send(Watcher& watcher, std::span<const SharedEvent* const> events,
                    Revision through) {
  events_sent_ += events.size();
  size_t begin = 0;
  size_t bytes = 0;
  for (size_t i = 0; i < events.size(); ++i) {
    bytes += events[i]->bytes();
    const bool is_last = i + 1 == events.size();
    if (!is_last && bytes < options_.page_bytes) continue;
    if (!is_last && events[i + 1]->revision() == events[i]->revision()) continue;
    watcher.progress_due = false;
    const Revision revision = is_last ? through : events[i]->revision();
    watcher.stream->header_revision = std::max(watcher.stream->header_revision, revision);
    watcher.stream->sink->OnEvents({.id = watcher.id,
                                    .revision = revision,
                                    .previous = watcher.previous,
                                    .fragments = watcher.fragments,
                                    .events = events.subspan(begin, i + 1 - begin)});
    begin = i + 1;
    bytes = 0;
  }
}

void WatchHub::ReadPage(WatchedKeys keys, Revision first, Revision last, WithPage on_page) {
  work_->Post([store = store_, options = options_, inbox = inbox_, keys = std::move(keys), first,
               last, on_page = std::move(on_page)]() mutable {
    Page page{.keys = std::move(keys), .first = first, .through = last};
    View view = store->Latest();
    if (first < view.applied_state().compacted) {
      page.compacted = view.applied_state().compacted;
    } else {
      if (last < view.revision()) view = view.AtRevision(last);
      auto history = view.History(first, options.page_events, options.page_bytes,
                                  std::bind_front(&WatchedKeys::Contains, &page.keys));
      page.status = history.status();
      if (history.ok()) page.revisions = *std::move(history);
      if (!page.revisions.empty() && page.revisions.back().revision < last) {
        COVER("watch.page_is_not_all");
        page.through = page.revisions.back().revision;
      }
    }
    inbox->handle.Post(std::bind_front(std::move(on_page), std::move(page)));
  });
}

}  // namespace kv
