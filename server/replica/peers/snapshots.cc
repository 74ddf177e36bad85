#include "server/replica/peers/snapshots.h"

#include <spdlog/spdlog.h>

#include <atomic>
#include <optional>
#include <utility>

#include "base/runtime/completion.h"
#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/peer_codec.h"
#include "server/replica/snapshot_receiver.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

// Sends a snapshot. A disk thread reads the next piece whenever the connection has room.
class Upload final : public Connection::Handler, public std::enable_shared_from_this<Upload> {
 public:
  Upload(std::shared_ptr<PeerPort> port, MemberId to, Snapshot snapshot,
         Completion<bool> completion)
      : port_(std::move(port)),
        to_(to),
        completion_(std::move(completion)),
        reader_(port_->options().env, std::move(snapshot)) {}

  void Begin(const std::shared_ptr<Connection>& connection, std::string header) {
    connection_ = connection;
    connection->Send(std::move(header));
    connection->ReadOn(port_->loop_handle());
    OnRoom();
  }

 private:
  void OnRoom() override {
    if (reading_.exchange(true)) return;
    port_->disk().Post([self = shared_from_this()] { self->SendPieces(); });
  }
  void OnMessage(std::string bytes) override {
    pb::SnapshotTaken taken;
    if (ParseFromPeer(bytes, taken)) refusal_ = taken.refusal();
  }
  void OnEnd(const absl::Status& why) override {
    const bool delivered = why.ok() && refusal_.has_value() && refusal_->empty();
    if (!delivered) {
      port_->Warn(fmt::format("member {:x} did not accept the snapshot: {}", to_,
                              why.ok() ? refusal_.value_or("") : Message(why)));
    }
    completion_.Answer(delivered);
  }

  void SendPieces() {
    while (const std::shared_ptr<Connection> connection = connection_.lock()) {
      absl::StatusOr<std::string> piece = reader_.Next();
      if (!piece.ok()) {
        spdlog::error("cannot read the snapshot for member {:x}: {}", to_,
                      Describe(piece.status()));
        return connection->Abort();
      }
      if (piece->empty()) return connection->Close(absl::OkStatus());
      if (port_->options().sent) port_->options().sent(to_, piece->size());
      pb::SnapshotChunk chunk;
      chunk.set_data(*std::move(piece));
      connection->Send(chunk.SerializeAsString());
      reading_ = false;
      if (!connection->has_room()) return;  // OnRoom resumes the upload.
      // Claim `reader_` again, unless OnRoom has started another SendPieces in the meantime.
      if (reading_.exchange(true)) return;
    }
  }

  const std::shared_ptr<PeerPort> port_;
  const MemberId to_;
  std::weak_ptr<Connection> connection_;  // The connection owns this handler.
  Completion<bool> completion_;
  // The receiver's reason for rejecting the snapshot, or "" if it accepted it.
  std::optional<std::string> refusal_;
  SnapshotReader reader_;
  std::atomic<bool> reading_ = false;  // A disk thread is using `reader_`.
};

}  // namespace

void SendSnapshot(const std::shared_ptr<PeerPort>& port, const PeerAddress& to,
                  const std::string& url, const raft::Envelope& offer, Snapshot snapshot,
                  Network::SnapshotDone done) {
  Completion<bool> completion(std::move(done), false);
  const absl::StatusOr<std::string> target = DialTarget(url);
  // On any failure, the destructor of `completion` calls done(false).
  if (!target.ok() || port->stopping()) return;
  pb::SnapshotChunk first;
  port->FillHandshake(&to, first.mutable_header()->mutable_handshake());
  EncodeEnvelope(offer, first.mutable_header()->mutable_offer());
  first.mutable_header()->set_manifest(EncodeManifest(snapshot.manifest));
  auto upload = std::make_shared<Upload>(port, to.id, std::move(snapshot), std::move(completion));
  port->Dial(*target, kSnapshotMethod, upload,
             [port, to = to.id, upload, header = first.SerializeAsString()](
                 absl::StatusOr<std::shared_ptr<Connection>> connection) mutable {
               if (connection.ok()) return upload->Begin(*connection, std::move(header));
               port->Warn(fmt::format("cannot send a snapshot to member {:x}: {}", to,
                                      Message(connection.status())));
             });
}

// Receives a snapshot. A disk thread writes each piece before the next one is read.
class SnapshotReceivers::Download final : public Connection::Handler,
                                          public std::enable_shared_from_this<Download> {
 public:
  Download(std::shared_ptr<SnapshotReceivers> receivers, std::weak_ptr<Connection> connection)
      : receivers_(std::move(receivers)), connection_(std::move(connection)) {}
  ~Download() override {
    if (from_ == 0) return;
    MutexLock lock(receivers_->mutex_);
    receivers_->senders_.erase(from_);
  }

  void OnMessage(std::string bytes) override {
    connection_.lock()->Pause();
    port().disk().Post(
        [self = shared_from_this(), bytes = std::move(bytes)] { self->Write(bytes); });
  }
  // The sender has finished, or the connection is lost.
  void OnEnd(const absl::Status& why) override {
    port().disk().Post([self = shared_from_this(), why] { self->Finish(why); });
  }

 private:
  PeerPort& port() const { return *receivers_->port_; }

  void Write(const std::string& bytes) {
    pb::SnapshotChunk chunk;
    if (rejected_) return Resume();
    if (!ParseFromPeer(bytes, chunk)) return Reject("malformed message");
    // The first message is the header. Reading stays paused until the member that it names has
    // confirmed, over a separate connection, that it is really sending a snapshot.
    if (receiver_ == nullptr) {
      if (std::string refusal = Begin(chunk); !refusal.empty()) return Reject(std::move(refusal));
      const auto handlers = port().handlers();
      if (handlers == nullptr) return Reject("the receiving member is shutting down");
      return handlers->verify_snapshot(from_, [self = shared_from_this()](bool confirmed) {
        self->port().disk().Post([self, confirmed] {
          if (confirmed) return self->Resume();
          self->Reject("the sender did not confirm the transfer when called at its peer URL");
        });
      });
    }
    if (port().options().received) port().options().received(from_, chunk.data().size());
    const absl::Status status = receiver_->Append(chunk.data());
    if (!status.ok()) return Reject(std::string(Message(status)));
    Resume();
  }

  void Resume() {
    if (const auto connection = connection_.lock()) connection->Resume();
  }

  // Checks the header and creates `receiver_`. Returns why the snapshot is rejected, or "".
  std::string Begin(const pb::SnapshotChunk& chunk) {
    if (!chunk.has_header()) return "the first message must be a snapshot header";
    std::string refusal = port().CheckHandshake(chunk.header().handshake());
    if (!refusal.empty()) return refusal;
    const MemberId from = chunk.header().handshake().member_id();
    offer_ = DecodeEnvelope(chunk.header().offer());
    if (!offer_ || !std::holds_alternative<raft::SnapshotOffer>(offer_->message) ||
        offer_->from != from) {
      return "invalid snapshot header";
    }
    std::string path;
    {
      MutexLock lock(receivers_->mutex_);
      if (!receivers_->senders_.insert(from).second) {
        return "another snapshot from this member is still being received";
      }
      from_ = from;
      path = fmt::format("{}/incoming/{}", port().options().data_dir, receivers_->next_++);
    }
    receiver_ = std::make_unique<SnapshotReceiver>(port().options().env, std::move(path));
    const absl::Status status = receiver_->Begin(chunk.header().manifest());
    return status.ok() ? std::string() : std::string(Message(status));
  }

  void Finish(const absl::Status& why) {
    if (rejected_) return;
    if (receiver_ == nullptr) return Reject("the stream ended without a snapshot");
    if (!why.ok()) return Reject(std::string(Message(why)));
    absl::StatusOr<Snapshot> snapshot = receiver_->Finish();
    if (!snapshot.ok()) return Reject(std::string(Message(snapshot.status())));
    if (const auto handlers = port().handlers()) {
      handlers->receive_snapshot(*std::move(offer_), *std::move(snapshot));
    }
    Answer({});
  }

  void Reject(std::string refusal) {
    rejected_ = true;
    receiver_.reset();
    if (from_ != 0) {
      port().Warn(fmt::format("rejected a snapshot from member {:x}: {}", from_, refusal));
    }
    Answer(std::move(refusal));
    Resume();  // Keep reading, to notice when the sender disconnects.
  }

  void Answer(std::string refusal) {
    const auto connection = connection_.lock();
    if (connection == nullptr) return;
    pb::SnapshotTaken taken;
    taken.set_refusal(std::move(refusal));
    connection->Send(taken.SerializeAsString());
    connection->Close(absl::OkStatus());
  }

  const std::shared_ptr<SnapshotReceivers> receivers_;
  const std::weak_ptr<Connection> connection_;  // The connection owns this handler.
  // Only one disk thread at a time uses the fields below.
  MemberId from_ = 0;
  std::optional<raft::Envelope> offer_;
  std::unique_ptr<SnapshotReceiver> receiver_;
  bool rejected_ = false;
};

std::shared_ptr<Connection::Handler> SnapshotReceivers::Accept(Connection& connection) {
  return std::make_shared<Download>(shared_from_this(), connection.weak_from_this());
}

}  // namespace kv
