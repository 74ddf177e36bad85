#include "server/services/maintenance/snapshot_streams.h"

#include <utility>

#include "base/status.h"
#include "server/rpc/errors.h"

namespace kv::api {

using etcdserverpb::SnapshotResponse;

// One Snapshot call, which runs on the loop. The destructor ends the call if nothing else did.
class SnapshotStreams::Stream : public std::enable_shared_from_this<Stream> {
 public:
  // `slot` is one of the kStreamsMax slots. End releases it after deleting the snapshot's files.
  Stream(Loop* loop, Writer<SnapshotResponse>* writer, std::shared_ptr<void> slot)
      : loop_(loop), writer_(writer), slot_(std::move(slot)) {}
  ~Stream() { End(ToStatus(Error::kStopped)); }

  // Runs on the copier, and then passes the call to the loop.
  void Begin(const Open& open, const Check& check) {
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
        ++self->taken_;
        if (taken) {
          self->SendNext();
        } else {
          self->End(MakeStatus(absl::StatusCode::kCancelled, "the client has disconnected"));
        }
      });
    });
  }

  void WatchProgress() {
    loop_->PostAfter(kIdleTimeout, [weak = weak_from_this(), before = taken_] {
      const std::shared_ptr<Stream> self = weak.lock();
      if (self == nullptr || self->writer_ == nullptr) return;
      if (self->taken_ != before) return self->WatchProgress();
      self->End(MakeStatus(absl::StatusCode::kDeadlineExceeded,
                           "snapshot canceled: the client received no data for {} minutes",
                           absl::ToInt64Minutes(kIdleTimeout)));
    });
  }

  void End(absl::Status status) {
    if (writer_ == nullptr) return;
    source_.reset();
    slot_.reset();
    std::exchange(writer_, nullptr)->Finish(std::move(status));
  }

  Loop* const loop_;
  Writer<SnapshotResponse>* writer_;  // Null after the stream has ended.
  std::shared_ptr<void> slot_;
  std::unique_ptr<SnapshotFileSource> source_;
  uint64_t taken_ = 0;
};

SnapshotStreams::SnapshotStreams(Runtime* runtime, Open open)
    : open_(std::move(open)),
      loop_(runtime->NewSequence("backup")),
      copier_(runtime->NewSequence("backup-copy")) {}

SnapshotStreams::~SnapshotStreams() = default;

void SnapshotStreams::Send(Writer<SnapshotResponse>* writer, Check check) {
  if (streams_->fetch_add(1) >= kStreamsMax) {
    --*streams_;
    writer->Finish(ToStatus(Error::kTooManyRequests));
    return;
  }
  std::shared_ptr<void> slot(nullptr, [streams = streams_](void*) { --*streams; });
  auto stream = std::make_shared<Stream>(loop_.get(), writer, std::move(slot));
  copier_->Post([this, stream = std::move(stream), check = std::move(check)] {
    stream->Begin(open_, check);
  });
}

void SnapshotStreams::Stop() {
  copier_->Stop();
  loop_->Stop();
}

}  // namespace kv::api
