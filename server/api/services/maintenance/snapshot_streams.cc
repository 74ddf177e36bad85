#include "server/api/services/maintenance/snapshot_streams.h"

#include <utility>

#include "base/status.h"
#include "server/api/rpc/errors.h"

namespace kv::api {

using etcdserverpb::SnapshotResponse;

// One Snapshot call. Begin runs on the copier loop, and the sending runs on `loop`. The destructor
// ends the call if it is still open.
class SnapshotStreams::Stream : public std::enable_shared_from_this<Stream> {
 public:
  Stream(Loop* loop, Writer<SnapshotResponse>* writer, std::shared_ptr<Throttle> slots)
      : loop_(loop), writer_(writer), slots_(std::move(slots)) {}
  ~Stream() { End(ToStatus(Error::kStopped)); }

  // Creates the snapshot, then starts sending it on `loop_`. `slot` is this call's place among the
  // kStreamsMax running calls, or null if the client gave up waiting for one.
  void Begin(Throttle::Ticket slot, const Open& open, const Check& check) {
    slot_ = std::move(slot);
    if (slot_ == nullptr) return End(CanceledError());
    absl::StatusOr<std::unique_ptr<SnapshotFileSource>> source = open(check);
    if (!source.ok()) return End(source.status());
    source_ = *std::move(source);
    if (absl::Status allowed = check(); !allowed.ok()) return End(std::move(allowed));
    loop_->Post([self = shared_from_this()] {
      self->WatchProgress();
      self->SendNext();
    });
  }

 private:
  void SendNext() {
    if (writer_ == nullptr) return;
    absl::StatusOr<SnapshotFileSource::Piece> piece = source_->Next();
    if (!piece.ok()) return End(piece.status());
    if (piece->bytes.empty()) return End(absl::OkStatus());
    SnapshotResponse response;
    response.set_remaining_bytes(piece->left);
    response.set_blob(std::move(piece->bytes));
    response.set_version(source_->version());
    writer_->Write(std::move(response), [self = shared_from_this()](bool taken) mutable {
      Loop* const loop = self->loop_;
      loop->Post([self = std::move(self), taken] {
        ++self->writes_completed_;
        if (taken) {
          self->SendNext();
        } else {
          self->End(MakeStatus(absl::StatusCode::kCancelled, "the client has disconnected"));
        }
      });
    });
  }

  // Ends the call if no write completes during a whole kIdleTimeout period.
  void WatchProgress() {
    loop_->PostAfter(kIdleTimeout, [weak = weak_from_this(), before = writes_completed_] {
      const std::shared_ptr<Stream> self = weak.lock();
      if (self == nullptr || self->writer_ == nullptr) return;
      if (self->writes_completed_ != before) return self->WatchProgress();
      self->End(MakeStatus(absl::StatusCode::kDeadlineExceeded,
                           "snapshot canceled: the client received no data for {} minutes",
                           absl::ToInt64Minutes(kIdleTimeout)));
    });
  }

  void End(absl::Status status) {
    if (writer_ == nullptr) return;
    // This deletes the snapshot's files, so do it before the next call gets the slot.
    source_.reset();
    slot_.reset();
    std::exchange(writer_, nullptr)->Finish(std::move(status));
  }

  Loop* const loop_;
  Writer<SnapshotResponse>* writer_;       // Null after the stream has ended.
  const std::shared_ptr<Throttle> slots_;  // Held only so that it outlives `slot_`.
  Throttle::Ticket slot_;
  std::unique_ptr<SnapshotFileSource> source_;
  uint64_t writes_completed_ = 0;
};

SnapshotStreams::SnapshotStreams(Runtime* runtime, Open open)
    : open_(std::move(open)),
      loop_(runtime->NewSequence("backup")),
      copier_(*runtime, "backup-copy") {}

void SnapshotStreams::Send(const Call& call, Writer<SnapshotResponse>* writer, Check check) {
  auto begin = [this, stream = std::make_shared<Stream>(loop_.get(), writer, slots_),
                check = std::move(check)](Throttle::Ticket slot) {
    stream->Begin(std::move(slot), open_, check);
  };
  // With this cost, the throttle admits kStreamsMax calls at a time.
  slots_->Acquire(call, Throttle::kCostMax / kStreamsMax,
                  OnLoop(copier_.handle(), std::move(begin)));
}

void SnapshotStreams::Stop() {
  copier_.Stop();
  loop_->Stop();
}

}  // namespace kv::api
