#include "tests/sim/sim_network.h"

#include <rocksdb/env.h>

#include <algorithm>

#include "base/status.h"
#include "server/replica/snapshot_receiver.h"
#include "tests/sim/sim_transport.h"

namespace kv::sim {
namespace {

constexpr Time kLostAgain = 100 * kMillisecond;  // Least time between two reports of a lost peer.

absl::Status Unavailable() {
  return MakeStatus(absl::StatusCode::kUnavailable, "connection refused");
}
absl::Status TimeIsOver() {
  return MakeStatus(absl::StatusCode::kDeadlineExceeded, "deadline exceeded");
}
absl::Status ConnectionBroken() {
  return MakeStatus(absl::StatusCode::kUnknown, "the connection broke");
}

}  // namespace

SimNetwork* Wire::At(const std::string& url) const {
  const auto found = by_url_.find(url);
  return found == by_url_.end() ? nullptr : found->second;
}

bool Wire::IsCut(const std::string& from, const std::string& to) const {
  if (links_.empty()) return false;
  const auto link = links_.find(std::pair<std::string_view, std::string_view>(from, to));
  return link != links_.end() && link->second.cut;
}

bool Wire::Rejects(const std::string& from, const std::string& to) {
  return IsCut(from, to) && LinkOf(from, to).rejects;
}

void Wire::Reject(const std::string& a, const std::string& b) {
  for (const auto& [from, to] : {std::pair(a, b), std::pair(b, a)}) {
    Cut(from, to);
    LinkOf(from, to).rejects = true;
    if (const auto transport = transports_[from].lock()) (*transport)->Reset(to);
    Redial(from, to);
  }
}

void Wire::Redial(const std::string& from, const std::string& to) {
  scheduler_->At(Arrival(to, from) + 20 * kMillisecond, [this, from, to] {
    const SimNetwork* caller = At(from);
    const bool refused = Rejects(from, to) || (At(to) == nullptr && !IsCut(to, from));
    if (!refused || caller == nullptr || !caller->handlers_.peer_down) return;
    for (const auto& [id, peer] : std::map(caller->peers_)) {
      if (peer.IsTrustedAt(to)) caller->handlers_.peer_down(id);
    }
  });
}

void Wire::Clog(const std::string& from, const std::string& to, Time until) {
  LinkOf(from, to).clogged_until = until;
}

void Wire::Slow(const std::string& from, const std::string& to, Time extra) {
  LinkOf(from, to).extra = extra;
}

void Wire::Calm() {
  options_.loss_permille = options_.repeat_permille = 0;
  options_.snapshot_cut_permille = options_.lost_answer_permille = 0;
  options_.delay.tail_permille = 0;
  Heal();
}

Time Wire::Arrival(const std::string& from, const std::string& to) {
  Time arrival = scheduler_->now() + scheduler_->Draw(options_.delay);
  if (!options_.ordered && links_.empty()) return arrival;
  const auto found = links_.find(std::pair<std::string_view, std::string_view>(from, to));
  Link& link = found == links_.end() ? LinkOf(from, to) : found->second;
  arrival = std::max(arrival + link.extra, link.clogged_until);
  if (options_.ordered) arrival = link.last = std::max(arrival, link.last + 1);
  return arrival;
}

SimNetwork::SimNetwork(Wire* wire, std::string url, rocksdb::Env* env, std::string incoming)
    : wire_(wire),
      scheduler_(wire->scheduler_),
      url_(std::move(url)),
      env_(env),
      incoming_(std::move(incoming)),
      serial_(wire->urls_.size() + 1) {
  wire_->urls_.push_back(url_);
  wire_->by_url_[url_] = this;
  wire_->by_serial_.push_back(this);
  ++wire_->generation_;
}

SimNetwork::~SimNetwork() { Close(); }

void SimNetwork::Close() {
  if (!open_) return;
  open_ = false;
  if (wire_->At(url_) == this) wire_->by_url_.erase(url_);
  wire_->by_serial_[serial_] = nullptr;
  ++wire_->generation_;
  for (const auto& [url, network] : wire_->by_url_) wire_->Redial(url, url_);
}

void SimNetwork::Start(const LocalIdentity& self, Handlers handlers) {
  started_ = true;
  self_ = std::make_shared<LocalIdentity>(self);
  ++wire_->generation_;
  handlers_ = std::move(handlers);
}

void SimNetwork::SetPeers(std::vector<PeerAddress> peers) {
  ++wire_->generation_;
  peers_.clear();
  for (PeerAddress& peer : peers) peers_[peer.id] = std::move(peer);
}

void SimNetwork::SetReplacedUrls(std::vector<std::string> urls) {
  ++wire_->generation_;
  replaced_urls_ = std::move(urls);
}

SimNetwork* SimNetwork::Dial(const std::string& url) const {
  return std::ranges::count(replaced_urls_, url) > 0 ? nullptr : wire_->At(url);
}

bool SimNetwork::Accepts(const LocalIdentity& peer) const {
  if (!started_ || peer.cluster_id != self_->cluster_id || peer.member_id == self_->member_id) {
    return false;
  }
  const auto known = peers_.find(peer.member_id);
  if (known != peers_.end() && !known->second.node_uuid.empty() &&
      known->second.node_uuid != peer.node_uuid) {
    return false;
  }
  const auto epoch = epochs_.find(peer.node_uuid);
  return epoch == epochs_.end() || peer.boot_epoch >= epoch->second;
}

// Clears the cache of handshakes if it is outdated. Most envelopes find their handshake there.
void SimNetwork::ForgetFound() {
  if (std::exchange(found_in_, wire_->generation_) == wire_->generation_) return;
  reached_.clear();
  met_before_.clear();
}

SimNetwork* SimNetwork::Connect(MemberId to) {
  ForgetFound();
  for (const auto& [member, network] : reached_) {
    if (member == to) return network;
  }
  SimNetwork* const network = Find(to);
  if (network == nullptr) return nullptr;
  if (Believes(*network)) {
    uint64_t& epoch = epochs_[network->self_->node_uuid];
    if (epoch != network->self_->boot_epoch) ++wire_->generation_;
    epoch = network->self_->boot_epoch;
    ForgetFound();
  }
  reached_.emplace_back(to, network);
  return network;
}

bool SimNetwork::Believes(const SimNetwork& peer) const {
  const auto known = peers_.find(peer.self_->member_id);
  return known != peers_.end() && known->second.IsTrustedAt(peer.url_) && Dial(peer.url_) == &peer;
}

SimNetwork* SimNetwork::AnswersAt(MemberId to) const {
  const auto peer = peers_.find(to);
  if (peer == peers_.end()) return nullptr;
  for (const std::string& url : peer->second.AllUrls()) {
    SimNetwork* const network = Dial(url);
    if (network != nullptr && network->started_ && network->self_->member_id == to) return network;
  }
  return nullptr;
}

SimNetwork* SimNetwork::Find(MemberId to) const {
  SimNetwork* network = AnswersAt(to);
  if (const auto session = sessions_.find(to); network == nullptr && session != sessions_.end()) {
    network = wire_->Alive(session->second);
  }
  if (network == nullptr || !network->started_ || network->self_->member_id != to) return nullptr;
  if (!TrustsDiskOf(*network) || !network->TrustsDiskOf(*this)) return nullptr;
  return Accepts(*network->self_) && network->Accepts(*self_) ? network : nullptr;
}

// Checked once per connection. A peer whose disk is stale gets the evidence when it connects, too:
// it only believes members that it has called itself.
bool SimNetwork::TrustsDiskOf(const SimNetwork& peer) const {
  if (!handlers_.acknowledged_by || !peer.handlers_.last_index) return true;
  const auto known = peers_.find(peer.self_->member_id);
  if (known == peers_.end() || known->second.node_uuid != peer.self_->node_uuid) return true;
  const auto epoch = epochs_.find(peer.self_->node_uuid);
  std::string evidence =
      StaleEvidence({.by = self_->member_id,
                     .acknowledged = handlers_.acknowledged_by(peer.self_->member_id),
                     .newest_boot_epoch = epoch == epochs_.end() ? 0 : epoch->second},
                    peer.handlers_.last_index(), peer.self_->boot_epoch);
  if (evidence.empty()) return true;
  scheduler_->After(kMillisecond, [wire = wire_, self = self_, by = serial_, told = peer.serial_,
                                   evidence = std::move(evidence)]() mutable {
    SimNetwork* const network = wire->Alive(told);
    const SimNetwork* const knowing = wire->Alive(by);
    if (network == nullptr || knowing == nullptr) return;
    network->Meet(*self, by);
    if (network->Believes(*knowing) && network->handlers_.on_stale_disk &&
        !wire->IsCut(network->url_, knowing->url_)) {
      network->handlers_.on_stale_disk(std::move(evidence));
    }
  });
  return false;
}

// Reports a lost peer, some time later, and not for every message: a stream breaks only once.
void SimNetwork::Lost(MemberId peer) {
  Time& told = lost_[peer];
  if (told > 0 && scheduler_->now() - told < kLostAgain) return;
  told = scheduler_->now();
  const Time after = scheduler_->Draw({.least = kMillisecond, .spread = 50 * kMillisecond});
  scheduler_->After(after, [wire = wire_, serial = serial_, peer] {
    SimNetwork* self = wire->Alive(serial);
    if (self != nullptr && self->handlers_.peer_lost) self->handlers_.peer_lost(peer);
  });
}

void SimNetwork::Send(std::vector<raft::Envelope> envelopes) {
  for (raft::Envelope& envelope : envelopes) Send(std::move(envelope));
}

void SimNetwork::Send(raft::Envelope&& envelope) {
  if (!open_) return;
  ++wire_->messages_;
  if (wire_->tap && wire_->tap(envelope)) return;
  SimNetwork* to = Connect(envelope.to);
  if (to == nullptr) return Lost(envelope.to);
  if (scheduler_->Permille(wire_->options_.loss_permille)) return;
  if (scheduler_->Permille(wire_->options_.repeat_permille)) Carry(*to, raft::Envelope(envelope));
  Carry(*to, std::move(envelope));
}

void SimNetwork::Carry(const SimNetwork& to, raft::Envelope&& envelope) {
  const Time arrival = wire_->Arrival(url_, to.url_);
  scheduler_->At(arrival, [wire = wire_, from = self_, sender = serial_, receiver = to.serial_,
                           envelope = std::move(envelope)]() mutable {
    SimNetwork* network = wire->Alive(receiver);
    if (network == nullptr || wire->IsCut(wire->UrlOf(sender), network->url_)) {
      if (SimNetwork* self = wire->Alive(sender)) self->Lost(envelope.to);
      return;
    }
    network->Deliver(*from, sender, std::move(envelope));
  });
}

void SimNetwork::Deliver(const LocalIdentity& from, uint64_t sender, raft::Envelope&& envelope) {
  ForgetFound();
  if (std::ranges::find(met_before_, sender) == met_before_.end()) {
    if (!Meet(from, sender)) return;
  }
  handlers_.receive(std::move(envelope));
}

// The handshake that comes with a sender's first envelope. False: the sender is refused.
bool SimNetwork::Meet(const LocalIdentity& from, uint64_t sender) {
  if (!Accepts(from)) return false;
  uint64_t& session = sessions_[from.member_id];
  if (session != sender) ++wire_->generation_;
  session = sender;
  if (uint64_t& met = met_[from.member_id]; met != from.boot_epoch) {
    met = from.boot_epoch;
    if (handlers_.peer_identified) handlers_.peer_identified(from);
  }
  ForgetFound();
  met_before_.push_back(sender);
  return true;
}

void SimNetwork::SendSnapshot(raft::Envelope offer, Snapshot snapshot, SnapshotDone done) {
  const bool cut_midway = scheduler_->Permille(wire_->options_.snapshot_cut_permille);
  const bool end_unheard = scheduler_->Permille(wire_->options_.lost_answer_permille);
  const Time after = scheduler_->Draw(wire_->options_.snapshot);
  SimNetwork* to = Connect(offer.to);
  const uint64_t receiver = to == nullptr ? 0 : to->serial_;
  ++wire_->messages_;
  scheduler_->After(after, [wire = wire_, sender = serial_, receiver, cut_midway, end_unheard,
                            offer = std::move(offer), snapshot = std::move(snapshot),
                            done = std::move(done)]() mutable {
    SimNetwork* self = wire->Alive(sender);
    if (self == nullptr) return;  // The sender has ended, and its callback with it.
    SimNetwork* there = wire->Alive(receiver);
    const bool connected =
        there != nullptr && !wire->IsCut(self->url_, there->url_) && there->Accepts(*self->self_);
    if (!connected || cut_midway) return std::move(done)(false);
    there->Meet(*self->self_, sender);
    const MemberId from = offer.from;
    there->handlers_.verify_snapshot(
        from, [wire, sender, receiver, end_unheard, offer = std::move(offer),
               snapshot = std::move(snapshot), done = std::move(done)](bool sent_by_it) mutable {
          SimNetwork* const origin = wire->Alive(sender);
          if (origin == nullptr) return;
          SimNetwork* const taker = wire->Alive(receiver);
          const bool taken =
              sent_by_it && taker != nullptr && taker->TakeSnapshot(origin->env_, offer, snapshot);
          std::move(done)(taken && !end_unheard);
        });
  });
}

// Receives a snapshot as the real network does: piece by piece into incoming/, then verified.
bool SimNetwork::TakeSnapshot(rocksdb::Env* from, const raft::Envelope& offer,
                              const Snapshot& snapshot) {
  SnapshotReader reader(from, snapshot);
  SnapshotReceiver receiver(env_, incoming_ + "/" + std::to_string(++received_));
  if (!receiver.Begin(EncodeManifest(snapshot.manifest)).ok()) return false;
  for (;;) {
    const absl::StatusOr<std::string> piece = reader.Next();
    if (!piece.ok() || !receiver.Append(*piece).ok()) return false;
    if (piece->empty()) break;
  }
  absl::StatusOr<Snapshot> taken = receiver.Finish();
  if (!taken.ok()) return false;
  handlers_.receive_snapshot(offer, *std::move(taken));
  return true;
}

void SimNetwork::Handle(const std::string& method, Serve serve) {
  serves_[method] = std::move(serve);
}

void SimNetwork::Answered(CallDone done, absl::StatusOr<std::string> answer, Time after) {
  scheduler_->After(after, [wire = wire_, serial = serial_, done = std::move(done),
                            answer = std::move(answer)]() mutable {
    if (wire->Alive(serial) != nullptr) std::move(done)(std::move(answer));
  });
}

void SimNetwork::Call(const std::string& address, const std::string& method, std::string request,
                      absl::Duration deadline, CallDone done) {
  ++wire_->messages_;
  const Time limit = std::max<Time>(absl::ToInt64Nanoseconds(deadline), kMicrosecond);
  const bool answer_lost = scheduler_->Permille(wire_->options_.lost_answer_permille);
  SimNetwork* callee = Dial(address);
  if (callee == nullptr) {
    return Answered(std::move(done), Unavailable(), scheduler_->Draw({}));
  }
  // A cut link reports no error; the caller's deadline expires.
  if (wire_->IsCut(url_, callee->url_)) {
    return Answered(std::move(done), TimeIsOver(), limit);
  }
  const Time arrival = wire_->Arrival(url_, callee->url_);
  scheduler_->At(arrival, [wire = wire_, caller = serial_, caller_url = url_,
                           receiver = callee->serial_, method, request = std::move(request), limit,
                           answer_lost, sent = scheduler_->now(),
                           done = std::move(done)]() mutable {
    SimNetwork* self = wire->Alive(caller);
    if (self == nullptr) return;
    Scheduler* scheduler = wire->scheduler_;
    const Time left = std::max<Time>(limit - (scheduler->now() - sent), 0);
    SimNetwork* there = wire->Alive(receiver);
    if (there == nullptr || !there->serves_.contains(method)) {
      return self->Answered(std::move(done), Unavailable(), scheduler->Draw({}));
    }
    if (left == 0) return self->Answered(std::move(done), TimeIsOver(), 0);
    // The call ends once: with the response, a broken connection, or the deadline.
    auto open = std::make_shared<CallDone>(std::move(done));
    auto finish = [wire, caller, open](absl::StatusOr<std::string> answer) {
      if (*open == nullptr) return;
      CallDone last = std::move(*open);
      *open = nullptr;
      if (wire->Alive(caller) != nullptr) std::move(last)(std::move(answer));
    };
    scheduler->After(left, [finish] { finish(TimeIsOver()); });
    there->serves_[method](
        std::move(request), absl::Nanoseconds(left),
        [wire, caller_url, receiver, answer_lost, finish](absl::StatusOr<std::string> answer) {
          Scheduler* clock = wire->scheduler_;
          SimNetwork* from = wire->Alive(receiver);
          if (from == nullptr) {
            clock->After(kMillisecond, [finish] { finish(ConnectionBroken()); });
            return;
          }
          if (answer_lost || wire->IsCut(from->url_, caller_url)) return;
          const Time back = wire->Arrival(from->url_, caller_url);
          clock->At(back,
                    [finish, answer = std::move(answer)]() mutable { finish(std::move(answer)); });
        });
  });
}

}  // namespace kv::sim
