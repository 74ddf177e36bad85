#include "server/api/services/watch/watch_service.h"

#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/mutex.h"
#include "base/status.h"
#include "proto/kvd/v1/kv.pb.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/middleware/authenticator.h"
#include "server/net/http/client_memory.h"
#include "server/net/http/grpc_wire.h"

namespace kv::api {
namespace {

using etcdserverpb::WatchCreateRequest;
using etcdserverpb::WatchResponse;

// A stream stops taking events when its send queue reaches kFullBytes, and resumes at kResumeBytes.
// The queue may exceed kFullBytes by one message.
constexpr size_t kFullBytes = size_t{64} << 10;
constexpr size_t kResumeBytes = size_t{16} << 10;
// The queue's size is charged to the memory budget in multiples of this, to make updates rare.
constexpr size_t kChargeStepBytes = size_t{4} << 10;
// The memory that a watcher uses in the hub, in addition to the two copies of its key range.
constexpr size_t kWatcherBytes = 512;
// A fragment may exceed the maximum request size by this much, as in etcd.
constexpr size_t kFragmentOverhead = size_t{512} << 10;
constexpr size_t kNativeFragmentBytes = size_t{1} << 20;
// Streams share the encoding of a batch of events from this size up. Smaller batches are cheaper to
// copy.
constexpr size_t kSharedBytesMin = size_t{16} << 10;
constexpr int64_t kNoId = -1;
constexpr double kProgressJitter = 0.1;
constexpr absl::Duration kNativeProgressInterval = absl::Seconds(5);
constexpr absl::Duration kTokenCheckInterval = absl::Seconds(5);

// Formats an error as Go's gRPC library does, because etcd clients compare these strings.
std::string GoErrorText(std::string_view code, EtcdError error) {
  return fmt::format("rpc error: code = {} desc = {}", code, error.text);
}

std::string TextOf(WatchRejection refusal) {
  switch (refusal) {
    case WatchRejection::kCompacted:
      return std::string(Error::kCompacted.text);
    case WatchRejection::kEmptyRange:
      return "mvcc: watcher range is empty";
    case WatchRejection::kDuplicateId:
      return "mvcc: duplicate watch ID provided on the WatchStream";
    case WatchRejection::kTooMany:
      return std::string(Error::kTooManyRequests.text);
    case WatchRejection::kUnauthenticated:
      return GoErrorText("InvalidArgument", Error::kUserEmpty);
    case WatchRejection::kInvalidToken:
      return GoErrorText("Unauthenticated", Error::kInvalidAuthToken);
    case WatchRejection::kPermissionDenied:
      return GoErrorText("PermissionDenied", Error::kPermissionDenied);
  }
  return {};
}

WatchResponse Cancellation(int64_t id, std::string_view reason = {}) {
  WatchResponse response;
  response.set_watch_id(id);
  response.set_canceled(true);
  response.set_cancel_reason(std::string(reason));
  return response;
}

WatchSpec SpecOf(const WatchCreateRequest& request) {
  // Treat an empty key as "\0", the smallest valid key.
  const std::string key = request.key().empty() ? std::string(1, '\0') : request.key();
  WatchSpec spec;
  spec.range = KeyRange::FromRequest(key, request.range_end());
  spec.start = request.start_revision();
  spec.id = request.watch_id();
  spec.previous = request.prev_kv();
  spec.fragments = request.fragment();
  spec.progress_notify = request.progress_notify();
  for (const int filter : request.filters()) {
    if (filter == WatchCreateRequest::NOPUT) spec.puts = false;
    if (filter == WatchCreateRequest::NODELETE) spec.deletions = false;
  }
  return spec;
}

// Returns how many of the events go into a fragment, which has at least one.
size_t CountThatFit(std::span<const SharedEvent* const> events, bool previous, size_t bytes_max) {
  size_t count = 0;
  for (size_t bytes = 0; count < events.size(); ++count) {
    bytes += events[count]->EncodedBytesMax(previous);
    if (count > 0 && bytes >= bytes_max) break;
  }
  return count;
}

void FillNativeEvent(const SharedEvent& change, kvd::v1::Event& event) {
  event.set_type(change.deletion() ? kvd::v1::Event::TYPE_DELETE : kvd::v1::Event::TYPE_PUT);
  kvd::v1::Pair& pair = *event.mutable_pair();
  pair.set_key(change.key());
  pair.set_mod_revision(change.revision());
  if (change.deletion()) return;
  const KeyRecord& record = change.record();
  pair.set_value(record.value);
  pair.set_create_revision(record.create);
  pair.set_version(record.version);
  pair.set_expires(record.lease != 0);
}

}  // namespace

// The send queue and the lifetime of a watch stream, for both etcd's API and kvd.v1.
class WatchService::Sender : public WaitingCall,
                             public WatchSink,
                             public std::enable_shared_from_this<Sender> {
 public:
  Sender(const Parts& parts, const Call& call, bool ends_without_leader, Writer<Response>* writer)
      : WaitingCall(ends_without_leader),
        parts_(parts),
        principal_(call.principal),
        token_ended_(parts.authenticator.TokenEnded(call)),
        memory_(call.memory),
        address_(call.address),
        port_(call.port),
        queue_memory_(call.memory, 0, HeldMemory::Use::kResponses),
        writer_(writer) {}

  // Registers the stream with the hub. Call it right after the constructor.
  void Open(absl::Duration progress_interval) {
    id_ = parts_.hub.Open(shared_from_this(), progress_interval, principal_);
    parts_.waiting.Add(shared_from_this());
    const MutexLock lock(mutex_);
    if (ended_) return;
    writer_->OnCancel([self = shared_from_this()] { self->End(absl::CancelledError()); });
  }

  // Ends the stream. Idempotent; nothing is written or read afterwards.
  void End(absl::Status status) override {
    {
      const MutexLock lock(mutex_);
      if (ended_) return;
      ended_ = true;
      send_queue_.clear();
      SetQueuedBytes(0, 0);
      writer_->Finish(std::move(status));
    }
    parts_.hub.Close(id_);
    parts_.waiting.Remove(shared_from_this());
  }

  bool follows_changes() const override { return true; }
  bool full() const override { return full_; }
  bool HasRoom(size_t bytes) const override {
    return queue_memory_.HasRoom(queued_bytes_ + bytes, ResponseKind::kEvents);
  }

  void NameClient(LaggingWatcher& watcher) const override {
    watcher.address = address_;
    watcher.port = port_;
    watcher.user = principal_.user;
  }

 protected:
  ClientName client() const { return {address_, port_, principal_.user}; }
  virtual void OnResumed() {}  // Called when the send queue is no longer full.

  void Enqueue(Response response) {
    const MutexLock lock(mutex_);
    if (ended_) return;
    if (!writing_) return Write(std::move(response));
    SetQueuedBytes(queued_bytes_ + response.size(), unshared_bytes_ + response.bytes.size());
    send_queue_.push_back(std::move(response));
    if (queued_bytes_ >= kFullBytes) full_ = true;
  }

  // Counts a response in the activity statistics. All of its events and bytes are attributed to the
  // key of one sampled event.
  void CountEvents(std::span<const SharedEvent* const> events, Revision revision, size_t bytes) {
    const SharedEvent* const sampled = events[static_cast<size_t>(revision) % events.size()];
    parts_.activity.Count(ActivityRecorder::Kind::kEvent, client(), sampled->key(), events.size(),
                          bytes);
  }

  const Parts& parts_;
  const Principal principal_;
  const std::function<bool()> token_ended_;
  const std::weak_ptr<CallMemory> memory_;
  WatchHub::StreamId id_ = 0;  // Constant after Open.
  Mutex mutex_;
  bool ended_ ABSL_GUARDED_BY(mutex_) = false;

 private:
  void SetQueuedBytes(size_t bytes, size_t unshared_bytes) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    queued_bytes_ = bytes;
    unshared_bytes_ = unshared_bytes;
    queue_memory_.Resize(unshared_bytes / kChargeStepBytes * kChargeStepBytes);
  }

  void Write(Response response) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    writing_ = true;
    writer_->Write(std::move(response), [self = shared_from_this()](bool taken) {
      // If the write failed, the client is gone and the OnCancel callback ends the stream.
      if (taken) self->OnWritten();
    });
  }

  void OnWritten() {
    {
      const MutexLock lock(mutex_);
      writing_ = false;
      if (ended_ || send_queue_.empty()) return;
      Response next = std::move(send_queue_.front());
      send_queue_.pop_front();
      SetQueuedBytes(queued_bytes_ - next.size(), unshared_bytes_ - next.bytes.size());
      Write(std::move(next));
      if (!full_ || queued_bytes_ > kResumeBytes) return;
      full_ = false;
    }
    parts_.hub.Resume(id_);
    OnResumed();
  }

  const std::string address_;
  const uint16_t port_;
  HeldMemory queue_memory_;  // Charges send_queue_ to the memory budget. Resized under mutex_.

  // These two are written only under the mutex.
  std::atomic<bool> full_ = false;
  std::atomic<size_t> queued_bytes_ = 0;

  Writer<Response>* const writer_ ABSL_PT_GUARDED_BY(mutex_);  // Valid until Finish.
  bool writing_ ABSL_GUARDED_BY(mutex_) = false;
  std::deque<Response> send_queue_ ABSL_GUARDED_BY(mutex_);
  // The part of `queued_bytes_` that is not shared with other streams (see Response::tail).
  size_t unshared_bytes_ ABSL_GUARDED_BY(mutex_) = 0;
};

// A stream of etcdserverpb.Watch, on which the client creates and cancels watchers.
class WatchService::Stream final : public Sender {
 public:
  Stream(WatchService& service, const Call& call, Reader<Request>* reader, Writer<Response>* writer)
      : Sender(service.parts_, call, call.require_leader, writer),
        last_batches_(service.last_batches_),
        reader_(reader) {}

  void ReadNext() {
    const MutexLock lock(mutex_);
    if (ended_) return;
    reader_->Read([self = Self()](std::optional<Request> request) {
      // No request means that the client has closed its side. Keep the stream open, because it may
      // still receive events. If it has disconnected, the OnCancel callback ends the stream.
      if (request) self->OnRequest(*request);
    });
  }

  void Created(int64_t id, Revision revision) override {
    WatchResponse response;
    response.set_watch_id(id);
    response.set_created(true);
    Send(std::move(response), revision);
  }
  void Refused(WatchRejection refusal, Revision revision) override {
    WatchResponse response = Cancellation(kNoId, TextOf(refusal));
    response.set_created(true);
    Send(std::move(response), revision);
  }
  void Canceled(int64_t id, Revision revision) override { Send(Cancellation(id), revision); }
  // As in etcd, this response has neither a header revision nor a reason.
  void Compacted(int64_t id, Revision compacted) override {
    WatchResponse response = Cancellation(id);
    response.set_compact_revision(compacted);
    Send(std::move(response), /*revision=*/0);
  }
  void Failed(int64_t id, const absl::Status& status) override {
    // If the stream was opened before authentication was enabled, its client had no way to get a
    // token. End the stream with UNAVAILABLE, so that the client authenticates and resumes its
    // watches; canceling them would be final.
    if (principal_.anonymous() && absl::IsPermissionDenied(status)) {
      return End(
          absl::UnavailableError("authentication was enabled; authenticate and restart the watch"));
    }
    Send(Cancellation(id, TextForClients(status)), /*revision=*/0);
  }
  void Progress(std::optional<int64_t> id, Revision revision) override {
    WatchResponse response;
    response.set_watch_id(id.value_or(kNoId));
    Send(std::move(response), revision);
  }

  // Sends the events in one response. If the client asked for fragments, splits them at the same
  // size as etcd does.
  void OnEvents(const WatchEvents& batch) override {
    WatchResponse header;
    header.set_watch_id(batch.id);
    const size_t bytes_max = parts_.options.request_bytes_max + kFragmentOverhead;
    for (std::span rest = batch.events; !rest.empty();) {
      const size_t count =
          batch.fragments ? CountThatFit(rest, batch.previous, bytes_max) : rest.size();
      const std::span events = rest.first(count);
      size_t bytes = 0;
      for (const SharedEvent* event : events) bytes += event->EncodedBytesMax(batch.previous);
      rest = rest.subspan(count);
      header.set_fragment(!rest.empty());
      // Every fragment but the last carries the revision of its own last event, so that its header
      // is not ahead of the events that are still to be sent.
      Response response{
          EncodeAt(header, rest.empty() ? batch.revision : events.back()->revision())};
      AddEvents(events, batch.previous, bytes, response);
      CountEvents(events, batch.revision, response.size());
      Enqueue(std::move(response));
    }
  }

  void Handled() override {
    {
      const MutexLock lock(mutex_);
      // While the send queue is full, don't read the next request. OnResumed reads it later.
      if (full()) {
        reads_on_resume_ = true;
        return;
      }
    }
    ReadNext();
  }

 private:
  std::shared_ptr<Stream> Self() { return std::static_pointer_cast<Stream>(shared_from_this()); }

  void OnResumed() override {
    {
      const MutexLock lock(mutex_);
      if (!std::exchange(reads_on_resume_, false)) return;
    }
    ReadNext();
  }

  // `allowed` is only for the audit log, because the hub does its own permission check.
  void CreateWatcher(WatchSpec spec, const AuditLog::Entry* entry) {
    const absl::Status allowed =
        spec.token_expired ? ToStatus(Error::kInvalidAuthToken)
                           : parts_.context.PermissionsOf(principal_).CheckRead(spec.range);
    if (entry != nullptr) parts_.audit.Finish(*entry, allowed, {});
    parts_.hub.CreateWatcher(id_, std::move(spec));
  }

  void OnRequest(const Request& request) {
    switch (request.request_union_case()) {
      case Request::kCreateRequest: {
        const WatchCreateRequest& create = request.create_request();
        const size_t range_bytes = create.key().size() + create.range_end().size();
        WatchSpec spec = SpecOf(create);
        spec.token_expired = token_ended_();
        spec.hold = std::make_shared<HeldMemory>(memory_, kWatcherBytes + 2 * range_bytes);
        auto entry =
            parts_.audit.Begin(client(), "Watch/Watch", create,
                               {Operation{.key = create.key(), .range_end = create.range_end()}});
        if (parts_.context.PermissionsOf(principal_).CheckRead(spec.range).ok()) {
          return CreateWatcher(std::move(spec), entry.get());
        }
        // The permission may have been granted in an entry that this member hasn't applied yet, so
        // catch up before deciding.
        return parts_.context.CatchUp([self = Self(), entry = std::move(entry),
                                       spec = std::move(spec)](const absl::Status&) mutable {
          // The hub is alive until the stream has ended, and holding the lock keeps End from
          // running.
          const MutexLock lock(self->mutex_);
          if (!self->ended_) self->CreateWatcher(std::move(spec), entry.get());
        });
      }
      case Request::kCancelRequest:
        return parts_.hub.Cancel(id_, request.cancel_request().watch_id());
      case Request::kProgressRequest:
        return parts_.hub.RequestProgress(id_);
      case Request::REQUEST_UNION_NOT_SET:
        return ReadNext();
    }
  }

  // Fills the header and encodes `response`. Callers may append encoded events to the result.
  std::string EncodeAt(WatchResponse& response, Revision revision) const {
    parts_.context.FillHeader(response.mutable_header());
    response.mutable_header()->set_revision(revision);
    return response.SerializeAsString();
  }
  void Send(WatchResponse response, Revision revision) { Enqueue({EncodeAt(response, revision)}); }

  // Appends the encoded `events` to the response. `bytes` is their approximate size, and `previous`
  // is the watcher's prev_kv. A large batch is encoded once and shared by all watchers that get it.
  void AddEvents(std::span<const SharedEvent* const> events, bool previous, size_t bytes,
                 Response& response) {
    const auto append = [&](std::string& encoded) {
      encoded.reserve(encoded.size() + bytes);
      for (const SharedEvent* event : events) event->AppendTo(encoded, previous);
    };
    const std::shared_ptr<CallMemory> memory = bytes < kSharedBytesMin ? nullptr : memory_.lock();
    if (memory == nullptr) return append(response.bytes);
    LastBatch batch;
    for (const SharedEvent* event : events) {
      batch.changes.emplace_back(event->revision(), event->record().sub);
    }
    LastBatch& last = last_batches_[previous ? 1 : 0];
    SharedTail::Buffer buffer = last.changes == batch.changes ? last.encoded.lock() : nullptr;
    if (buffer == nullptr) {
      std::string encoded;
      append(encoded);
      buffer = SharedTail::Share(*memory, std::move(encoded));
      batch.encoded = buffer;
      last = std::move(batch);
    }
    response.tail = std::make_unique<SharedTail>(*memory, std::move(buffer));
  }

  std::array<LastBatch, 2>& last_batches_;
  Reader<Request>* const reader_ ABSL_PT_GUARDED_BY(mutex_);  // Valid until Finish.
  bool reads_on_resume_ ABSL_GUARDED_BY(mutex_) = false;
};

// A stream of kvd.v1.KV/Watch. It has one watcher, and ends with an error when that watcher fails.
class WatchService::NativeStream final : public Sender {
 public:
  NativeStream(const Parts& parts, const Call& call, Revision after, Writer<Response>* writer)
      : Sender(parts, call, /*ends_without_leader=*/true, writer), complete_(after) {}

  void CreateWatcher(WatchSpec spec) {
    // The hub is alive until the stream has ended, and holding the lock keeps End from running.
    const MutexLock lock(mutex_);
    if (!ended_) parts_.hub.CreateWatcher(id_, std::move(spec));
  }

  void Created(int64_t, Revision) override {}
  void Canceled(int64_t, Revision) override {}
  void Handled() override {}
  void Refused(WatchRejection refusal, Revision) override {
    Fail(ToStatus(refusal == WatchRejection::kTooMany ? Error::kTooManyRequests
                                                      : Error::kPermissionDenied));
  }
  void Compacted(int64_t, Revision) override { End(ToStatus(Error::kCompacted)); }
  void Failed(int64_t, const absl::Status& status) override { Fail(status); }
  void Progress(std::optional<int64_t>, Revision revision) override { Send({}, revision); }
  void OnEvents(const WatchEvents& batch) override {
    std::span rest = batch.events;
    while (batch.fragments) {
      const size_t count = CountThatFit(rest, /*previous=*/false, kNativeFragmentBytes);
      if (count == rest.size()) break;
      Send(rest.first(count), complete_, /*is_fragment=*/true);
      rest = rest.subspan(count);
    }
    Send(rest, batch.revision);
  }

 private:
  // Ends the stream with `status`. If the client's credentials have become invalid, reports that
  // instead, so that the client authenticates again.
  void Fail(const absl::Status& status) {
    absl::Status error = parts_.context.PermissionsOf(principal_).CheckAuthenticated();
    error.Update(status);
    End(std::move(error));
  }

  void Send(std::span<const SharedEvent* const> events, Revision revision,
            bool is_fragment = false) {
    // Check the token only periodically, because verifying it for every response would be too slow.
    if (const absl::Duration now = parts_.runtime.Uptime(); now >= next_token_check_) {
      next_token_check_ = now + kTokenCheckInterval;
      if (token_ended_()) return End(ToStatus(Error::kInvalidAuthToken));
    }
    kvd::v1::WatchResponse message;
    complete_ = revision;
    message.set_revision(revision);
    message.set_fragment(is_fragment);
    for (const SharedEvent* change : events) FillNativeEvent(*change, *message.add_events());
    Response response{message.SerializeAsString()};
    if (!events.empty()) CountEvents(events, revision, response.size());
    Enqueue(std::move(response));
  }

  // Only the hub's loop uses these fields.
  absl::Duration next_token_check_ = absl::ZeroDuration();
  Revision complete_;  // Everything up to this revision has been sent.
};

void WatchService::Watch(const Call& call, Reader<Request>* reader, Writer<Response>* writer) {
  const auto stream = std::make_shared<Stream>(*this, call, reader, writer);
  stream->Open(WithJitter(parts_.options.watch_progress_interval));
  stream->ReadNext();
}

void WatchService::SendChanges(const Call& call, KeyRange range, Revision after,
                               bool allows_fragments, Writer<Response>* writer) {
  WatchSpec spec;
  const size_t range_bytes = range.first.size() + range.end.size();
  spec.hold = std::make_shared<HeldMemory>(call.memory, kWatcherBytes + 2 * range_bytes);
  spec.range = std::move(range);
  spec.start = after + 1;
  spec.progress_notify = true;
  spec.progress_before_start = true;
  spec.fragments = allows_fragments;
  const auto stream = std::make_shared<NativeStream>(parts_, call, after, writer);
  stream->Open(
      WithJitter(std::min(parts_.options.watch_progress_interval, kNativeProgressInterval)));
  stream->CreateWatcher(std::move(spec));
}

absl::Duration WatchService::WithJitter(absl::Duration interval) const {
  // Convert 53 random bits to a number in [0, 1).
  const double random_fraction = static_cast<double>(parts_.runtime.Random() >> 11) * 0x1.0p-53;
  return interval + interval * kProgressJitter * random_fraction;
}

}  // namespace kv::api
