#include "server/replica/peers/peer_port.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "base/url.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "proto/internal/protocol.h"
#include "server/replica/peer_codec.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr int kDiskThreads = 2;
constexpr absl::Duration kDialTimeout = absl::Seconds(2);
constexpr absl::Duration kConnectionTickInterval = absl::Seconds(1);
constexpr size_t kAcceptedMax = 256;  // The limit for incoming connections.
constexpr absl::Duration kRepeatWarningInterval = absl::Seconds(10);
// At most this many warnings are logged within kRepeatWarningInterval.
constexpr size_t kWarningsMax = 100;

LocalIdentity IdentityIn(const pb::Handshake& theirs) {
  return {.cluster_id = theirs.cluster_id(),
          .member_id = theirs.member_id(),
          .name = theirs.name(),
          .node_uuid = theirs.node_uuid(),
          .boot_epoch = theirs.boot_epoch(),
          .max_cluster_version = theirs.max_cluster_version(),
          .peer_urls = {theirs.peer_urls().begin(), theirs.peer_urls().end()}};
}

}  // namespace

absl::StatusOr<std::string> DialTarget(std::string_view text) {
  const absl::StatusOr<Url> url = ParseUrlOrSocket(text, /*port_min=*/0);
  if (url.ok()) return url->has_tls() || url->is_unix() ? url->Text() : url->HostPort();
  return InvalidArgument("peer URL \"{}\" must be http://HOST:PORT or https://HOST:PORT", text);
}

PeerPort::PeerPort(Runtime* runtime, std::unique_ptr<Transport> transport,
                   PeerNetworkOptions options)
    : runtime_(runtime),
      transport_(std::move(transport)),
      process_(runtime->Random()),
      options_(std::move(options)),
      limits_{.message_bytes = options_.message_bytes_max,
              .send_buffer_bytes = options_.send_buffer_bytes},
      budget_(std::make_shared<api::MemoryBudget>(options_.memory_bytes_max)),
      loop_(runtime->NewLoop("kvd-peers")),
      disk_(runtime->NewWorkQueue("kvd-snapshot", kDiskThreads)) {
  loop_handle_->Open(loop_.get());
  TickLater();
}

void PeerPort::Start(const LocalIdentity& self, Network::Handlers handlers) {
  const auto callbacks = std::make_shared<const Network::Handlers>(std::move(handlers));
  std::map<uint64_t, LocalIdentity> callers;
  {
    MutexLock lock(mutex_);
    KV_CHECK(handlers_ == nullptr, "a network can be started only once");
    self_ = self;
    handlers_ = callbacks;
    callers.swap(early_callers_);
  }
  // Report these now, because the member may be serving clients by the time that they redial.
  for (const auto& [cluster_id, caller] : callers) {
    if (cluster_id != self.cluster_id && callbacks->on_foreign_cluster)
      callbacks->on_foreign_cluster(caller);
  }
}

void PeerPort::SetPeers(const std::vector<PeerAddress>& peers) {
  MutexLock lock(mutex_);
  uuids_.clear();
  for (const PeerAddress& peer : peers) uuids_[peer.id] = peer.node_uuid;
}

void PeerPort::SetReplacedUrls(std::vector<std::string> urls) {
  MutexLock lock(mutex_);
  replaced_urls_ = std::move(urls);
}

bool PeerPort::IsReplaced(const std::string& target) const {
  MutexLock lock(mutex_);
  return HasAddress(replaced_urls_, target);
}

void PeerPort::Stop() {
  stopping_ = true;
  for (const auto& connection : OpenConnections()) connection->Abort();
  loop_handle_->Close();
  disk_->Stop();
  loop_->Stop();
  transport_->StopListening();
}

absl::StatusOr<int> PeerPort::Listen(const std::string& url,
                                     const Connection::HandlerFactory& handler_factory) {
  return transport_->Listen(url, *loop_, [this, handler_factory](std::unique_ptr<Pipe> pipe) {
    EvictIfFull();
    auto connection =
        std::make_shared<Connection>(runtime_, std::move(pipe), limits_, handler_factory, budget_);
    Add(connection);
    connection->ReadOn(loop_handle_);
  });
}

void PeerPort::Dial(const std::string& target, std::string_view method,
                    std::shared_ptr<Connection::Handler> handler, Dialed done) {
  if (IsReplaced(target)) {
    return loop_->Post([done = std::move(done)]() mutable {
      std::move(done)(absl::UnavailableError(
          "this member has moved, and its configuration has replaced that address; start the other "
          "member at its new address, or add the old one back to --initial-cluster or --join"));
    });
  }
  transport_->Dial(target, kDialTimeout, *loop_,
                   [this, method, handler = std::move(handler),
                    done = std::move(done)](absl::StatusOr<std::unique_ptr<Pipe>> pipe) mutable {
                     if (!pipe.ok()) return std::move(done)(pipe.status());
                     auto connection = std::make_shared<Connection>(
                         runtime_, *std::move(pipe), method, limits_, std::move(handler));
                     Add(connection);
                     std::move(done)(std::move(connection));
                   });
}

void PeerPort::ReadForReplica(Connection& connection) {
  const auto callbacks = handlers();
  if (callbacks != nullptr && callbacks->loop != nullptr && connection.ReadOn(callbacks->loop))
    return;
  connection.ReadOn(loop_handle_);
}

void PeerPort::Add(const std::shared_ptr<Connection>& connection) {
  MutexLock lock(mutex_);
  connections_.push_back(connection);
}

std::vector<std::shared_ptr<Connection>> PeerPort::OpenConnections() {
  std::vector<std::shared_ptr<Connection>> open;
  MutexLock lock(mutex_);
  for (const auto& each : connections_) {
    if (auto connection = each.lock()) open.push_back(std::move(connection));
  }
  connections_.assign(open.begin(), open.end());
  return open;
}

// At the connection limit, finds the host with the most incoming connections and closes its oldest.
void PeerPort::EvictIfFull() {
  std::vector<std::shared_ptr<Connection>> accepted = OpenConnections();
  std::erase_if(accepted, [](const auto& connection) { return connection->is_caller(); });
  if (accepted.size() < kAcceptedMax) return;
  std::map<uint64_t, int> counts;
  for (const auto& connection : accepted) ++counts[connection->origin().number];
  const auto victim = std::ranges::max_element(accepted, {}, [&counts](const auto& connection) {
    return counts[connection->origin().number];
  });
  (*victim)->Abort();
  MutexLock lock(mutex_);
  std::erase_if(connections_, [&](const auto& each) { return each.lock() == *victim; });
}

void PeerPort::TickLater() {
  loop_->PostAfter(kConnectionTickInterval, [this] {
    for (const auto& connection : OpenConnections()) connection->Tick();
    TickLater();
  });
}

std::shared_ptr<const Network::Handlers> PeerPort::handlers() const {
  MutexLock lock(mutex_);
  return stopping_ ? nullptr : handlers_;
}

LocalIdentity PeerPort::self() const {
  MutexLock lock(mutex_);
  return self_;
}

void PeerPort::Warn(std::string_view message) {
  const absl::Duration now = runtime_->Uptime();
  {
    MutexLock lock(mutex_);
    std::erase_if(warned_, [now](const auto& warning) {
      return now - warning.second >= kRepeatWarningInterval;
    });
    if (warned_.size() >= kWarningsMax || warned_.contains(message)) return;
    warned_.emplace(message, now);
  }
  spdlog::warn("{}", message);
}

void PeerPort::FillHandshake(const PeerAddress* dialed, pb::Handshake* handshake) const {
  const auto callbacks = handlers();
  const Index last_index = callbacks == nullptr ? 0 : callbacks->last_index();
  MutexLock lock(mutex_);
  handshake->set_protocol_min(kProtocolMin);
  handshake->set_protocol_max(kProtocolMax);
  handshake->set_cluster_id(self_.cluster_id);
  handshake->set_member_id(self_.member_id);
  handshake->set_name(self_.name);
  handshake->set_node_uuid(self_.node_uuid);
  handshake->set_boot_epoch(self_.boot_epoch);
  handshake->set_max_cluster_version(self_.max_cluster_version);
  handshake->mutable_peer_urls()->Assign(self_.peer_urls.begin(), self_.peer_urls.end());
  handshake->set_last_index(last_index);
  handshake->set_version(options_.version);
  handshake->set_process(process_);
  if (dialed != nullptr) {
    handshake->set_to_member_id(dialed->id);
    handshake->set_to_node_uuid(dialed->node_uuid);
  }
}

// Returns the last log index that `member` has acknowledged, or 0. Do not hold `mutex_`.
Index PeerPort::AcknowledgedBy(MemberId member) const {
  const auto callbacks = handlers();
  return callbacks == nullptr ? 0 : callbacks->acknowledged_by(member);
}

std::string PeerPort::CheckIdentity(const pb::Handshake& theirs, Index acknowledged) const {
  const absl::Status protocol = CheckProtocol(theirs.protocol_min(), theirs.protocol_max());
  if (!protocol.ok()) {
    return fmt::format("incompatible versions: member {:x} (version {}) {}", theirs.member_id(),
                       theirs.version(), Message(protocol));
  }
  if (theirs.cluster_id() != self_.cluster_id) {
    return fmt::format(
        "cluster ID mismatch: {} belongs to cluster {:x}, but {} belongs to cluster {:x}",
        theirs.name(), theirs.cluster_id(), self_.name, self_.cluster_id);
  }
  if (theirs.max_cluster_version() < self_.min_cluster_version) {
    return fmt::format(
        "incompatible versions: {} runs kvd {}, which supports cluster versions up to {}, but {} "
        "requires at least {}; a rolling upgrade cannot skip a release, so stop all members, "
        "install the newer release on each, and start them again",
        theirs.name(), theirs.version(), theirs.max_cluster_version(), self_.name,
        self_.min_cluster_version);
  }
  if (theirs.member_id() == 0 || theirs.member_id() == self_.member_id) {
    return fmt::format("{} has an invalid member ID ({:x})", theirs.name(), theirs.member_id());
  }
  const auto newest = newest_incarnations_.find(theirs.member_id());
  if (newest != newest_incarnations_.end() && newest->second.IsOtherLiveProcess(theirs.process())) {
    return fmt::format(
        "another process is still connected as member {:x} ({}); if it has exited, the new one "
        "will be accepted within seconds; otherwise one of them is running on a copy of the disk "
        "and must be stopped",
        theirs.member_id(), theirs.name());
  }
  auto uuid = uuids_.find(theirs.member_id());
  if (uuid != uuids_.end() && !uuid->second.empty() && uuid->second != theirs.node_uuid()) {
    return fmt::format(
        "member {:x} is registered with disk {}, but {} connected with disk {}: its data was lost "
        "or replaced; remove the member and add it again",
        theirs.member_id(), uuid->second, theirs.name(), theirs.node_uuid());
  }
  if (newest != newest_incarnations_.end() && newest->second.node_uuid == theirs.node_uuid() &&
      theirs.boot_epoch() < newest->second.boot_epoch) {
    return fmt::format(
        "{} has start count {}, but {} was already seen: it is an old process or is running on an "
        "old copy of its disk",
        theirs.name(), theirs.boot_epoch(), newest->second.boot_epoch);
  }
  if (theirs.last_index() < acknowledged) {
    return fmt::format(
        "the log of {} (member {:x}) ends at entry {}, but it has acknowledged entry {}: it is "
        "running on an old copy of its disk, or the disk lost synced data",
        theirs.name(), theirs.member_id(), theirs.last_index(), acknowledged);
  }
  return {};
}

std::string PeerPort::CheckHandshake(const pb::Handshake& theirs) const {
  const Index acknowledged = AcknowledgedBy(theirs.member_id());
  MutexLock lock(mutex_);
  if (stopping_) return "the receiving member is shutting down";
  if (handlers_ == nullptr) return "the receiving member is still starting";
  const bool wrong_member = theirs.to_member_id() != self_.member_id;
  const bool wrong_disk =
      !theirs.to_node_uuid().empty() && theirs.to_node_uuid() != self_.node_uuid;
  // A caller from another cluster falls through to CheckIdentity, which has a clearer error for it.
  if (theirs.cluster_id() == self_.cluster_id && (wrong_member || wrong_disk)) {
    return fmt::format("expected member {:x} on disk {}, but this is member {:x} on disk {}",
                       theirs.to_member_id(), theirs.to_node_uuid(), self_.member_id,
                       self_.node_uuid);
  }
  return CheckIdentity(theirs, acknowledged);
}

std::string PeerPort::CheckAnswer(const PeerAddress& dialed, const std::string& url,
                                  const pb::HandshakeAnswer& answer) {
  const pb::Handshake& theirs = answer.self();
  const LocalIdentity own = self();
  const bool same_cluster = theirs.cluster_id() == own.cluster_id;
  // Any process can claim a member's identity. Believe what the peer says about this member's disk,
  // and record its boot epoch, only if the expected member answered at a trusted URL.
  const bool trusted = same_cluster && dialed.IsTrustedAt(url) && theirs.member_id() == dialed.id &&
                       theirs.node_uuid() == dialed.node_uuid;
  const auto callbacks = handlers();
  if (trusted && callbacks && callbacks->on_stale_disk) {
    const PeerObservation observed{.by = theirs.member_id(),
                                   .acknowledged = answer.acknowledged_index(),
                                   .newest_boot_epoch = answer.newest_boot_epoch()};
    const std::string evidence = StaleEvidence(observed, callbacks->last_index(), own.boot_epoch);
    if (!evidence.empty()) callbacks->on_stale_disk(evidence);
  }
  if (!answer.refusal().empty()) return answer.refusal();
  if (same_cluster && theirs.member_id() != dialed.id) {
    return fmt::format("expected member {:x}, but this is {}, member {:x}", dialed.id,
                       theirs.name(), theirs.member_id());
  }
  const Index acknowledged = AcknowledgedBy(theirs.member_id());
  {
    MutexLock lock(mutex_);
    std::string refusal = CheckIdentity(theirs, acknowledged);
    if (!refusal.empty()) return refusal;
    if (trusted) {
      newest_incarnations_[dialed.id] = {.node_uuid = theirs.node_uuid(),
                                         .boot_epoch = theirs.boot_epoch(),
                                         .process = theirs.process(),
                                         .connected = true};
    }
  }
  if (options_.connected) options_.connected(dialed.id, true);
  return {};
}

void PeerPort::FillObservation(const pb::Handshake& theirs, pb::HandshakeAnswer* answer) const {
  const Index acknowledged = AcknowledgedBy(theirs.member_id());
  MutexLock lock(mutex_);
  const auto newest = newest_incarnations_.find(theirs.member_id());
  if (newest != newest_incarnations_.end() && newest->second.IsOtherLiveProcess(theirs.process()))
    return;
  answer->set_acknowledged_index(acknowledged);
  if (newest != newest_incarnations_.end() && newest->second.node_uuid == theirs.node_uuid()) {
    answer->set_newest_boot_epoch(newest->second.boot_epoch);
  }
}

void PeerPort::Deliver(MemberId peer, const pb::EnvelopeBatch& batch) {
  std::shared_ptr<const Network::Handlers> callbacks = handlers();
  if (callbacks == nullptr) return;
  if (options_.received) options_.received(peer, batch.ByteSizeLong());
  // Limit the number of entries per batch, because even empty ones take a lot of memory to decode.
  size_t entries = 0;
  for (const pb::Envelope& packed : batch.envelopes()) {
    entries += packed.append().entry_count();
    std::optional<raft::Envelope> envelope;
    if (entries <= kPeerFieldsMax) envelope = DecodeEnvelope(packed);
    if (!envelope || envelope->from != peer) {
      // Dropping is safe, because Raft tolerates the loss of any message.
      Warn(fmt::format("dropped a malformed message from member {:x}", peer));
      if (options_.receive_failed) options_.receive_failed(peer);
      continue;
    }
    callbacks->receive(*std::move(envelope));
  }
}

void PeerPort::PeerIdentified(const pb::Handshake& theirs) {
  if (const auto callbacks = handlers()) callbacks->peer_identified(IdentityIn(theirs));
}

void PeerPort::ReportIfForeign(const pb::Handshake& theirs) {
  if (theirs.to_member_id() == 0 || theirs.cluster_id() == self().cluster_id) return;
  {
    constexpr size_t kEarlyCallersMax = 4;
    MutexLock lock(mutex_);
    if (handlers_ == nullptr && early_callers_.size() < kEarlyCallersMax)
      early_callers_[theirs.cluster_id()] = IdentityIn(theirs);
  }
  auto callbacks = handlers();
  if (callbacks != nullptr && callbacks->on_foreign_cluster)
    callbacks->on_foreign_cluster(IdentityIn(theirs));
}

void PeerPort::LinkLost(MemberId peer) {
  {
    MutexLock lock(mutex_);
    const auto newest = newest_incarnations_.find(peer);
    if (newest != newest_incarnations_.end()) newest->second.connected = false;
  }
  if (options_.connected) options_.connected(peer, false);
}

void PeerPort::PeerLost(MemberId peer) {
  if (const auto callbacks = handlers()) callbacks->peer_lost(peer);
}

}  // namespace kv
