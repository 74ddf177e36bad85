#include "server/replica/peers/peer_network.h"

#include <utility>

#include "base/status.h"
#include "server/replica/peers/calls.h"
#include "server/replica/peers/exchange.h"
#include "server/replica/peers/peer_port.h"
#include "server/replica/peers/snapshots.h"

namespace kv {
namespace {

// How often call deadlines are checked.
constexpr absl::Duration kSweepInterval = absl::Milliseconds(50);
constexpr char kProbeCall[] = "probe";  // This call echoes its request.
constexpr absl::Duration kProbeInterval = absl::Seconds(5);

}  // namespace

PeerNetwork::PeerNetwork(Runtime* runtime, std::unique_ptr<Transport> transport,
                         PeerNetworkOptions options)
    : port_(std::make_shared<PeerPort>(runtime, std::move(transport), std::move(options))),
      sessions_(std::make_shared<PeerSessions>(port_)),
      downloads_(std::make_shared<SnapshotReceivers>(port_)),
      table_(std::make_shared<CallTable>(port_->options().message_bytes_max)) {
  table_->Handle(kProbeCall, [](std::string request, absl::Duration, Answer answer) {
    std::move(answer)(std::move(request));
  });
}

void PeerNetwork::Start(const LocalIdentity& self, Handlers handlers) {
  port_->Start(self, std::move(handlers));
  if (port_->options().round_trip) port_->loop().PostAfter(kProbeInterval, [this] { Probe(); });
}

void PeerNetwork::Handle(const std::string& method, Serve serve) {
  table_->Handle(method, std::move(serve));
}

absl::Status PeerNetwork::Listen() {
  // Capturing `this` is safe, because Stop ends the loop that runs this callback.
  const auto answer = [this](Connection& connection,
                             const std::string& method) -> std::shared_ptr<Connection::Handler> {
    if (method == kExchangeMethod) return sessions_->Accept(connection);
    if (method == kSnapshotMethod) return downloads_->Accept(connection);
    if (method == kAskMethod) return table_->Accept(connection);
    return nullptr;
  };
  for (const std::string& url : port_->options().listen_urls) {
    const absl::StatusOr<int> port = port_->Listen(url, answer);
    if (!port.ok()) {
      return MakeStatus(port.status().code(), "the peer port: {}", Message(port.status()));
    }
    if (listening_port_ == 0) listening_port_ = *port;
  }
  return absl::OkStatus();
}

void PeerNetwork::Stop() {
  std::map<MemberId, std::shared_ptr<PeerLink>> links;
  std::map<std::string, std::shared_ptr<CallLink>> calls;
  std::vector<std::shared_ptr<CallLink>> retired;
  {
    MutexLock lock(mutex_);
    if (stopped_) return;
    stopped_ = true;
    links.swap(links_);
    calls.swap(calls_);
    retired.swap(retired_);
  }
  for (auto& [member, link] : links) link->Close();
  for (auto& [address, link] : calls) link->Close();
  for (const auto& link : retired) link->Close();
  port_->Stop();
  sessions_->Clear();
}

void PeerNetwork::SetPeers(std::vector<PeerAddress> peers) {
  port_->SetPeers(peers);
  std::vector<std::shared_ptr<PeerLink>> added;
  std::vector<std::pair<std::shared_ptr<PeerLink>, PeerAddress>> kept;
  std::map<MemberId, std::shared_ptr<PeerLink>> removed;
  {
    MutexLock lock(mutex_);
    if (stopped_) return;
    // Start with all links in `removed`, and move back those whose member and disk are unchanged.
    removed.swap(links_);
    for (PeerAddress& peer : peers) {
      auto it = removed.find(peer.id);
      if (it != removed.end() && it->second->node_uuid() == peer.node_uuid) {
        kept.emplace_back(it->second, std::move(peer));
        links_.insert(removed.extract(it));
        continue;
      }
      auto link = std::make_shared<PeerLink>(port_, sessions_, peer);
      links_[peer.id] = link;
      added.push_back(std::move(link));
    }
  }
  for (auto& [member, link] : removed) link->Close();
  for (std::shared_ptr<PeerLink>& link : added) link->Open();
  for (auto& [link, peer] : kept) link->UpdateAddress(peer);
}

void PeerNetwork::SetReplacedUrls(std::vector<std::string> urls) {
  port_->SetReplacedUrls(std::move(urls));
}

void PeerNetwork::Send(std::vector<raft::Envelope> envelopes) {
  std::map<MemberId, std::vector<raft::Envelope>> receivers;
  for (raft::Envelope& each : envelopes) receivers[each.to].push_back(std::move(each));
  for (auto& [to, batch] : receivers) {
    const std::shared_ptr<PeerLink> link = Link(to);
    if (link == nullptr || !link->Send(batch)) sessions_->Send(to, batch);
  }
}

void PeerNetwork::SendSnapshot(raft::Envelope offer, Snapshot snapshot, SnapshotDone done) {
  const std::shared_ptr<PeerLink> link = Link(offer.to);
  if (link == nullptr) return std::move(done)(/*delivered=*/false);
  kv::SendSnapshot(port_, link->peer(), link->url(), offer, std::move(snapshot), std::move(done));
}

void PeerNetwork::Call(const std::string& address, const std::string& method, std::string request,
                       absl::Duration timeout, CallDone done) {
  absl::StatusOr<std::string> target = DialTarget(address);
  if (!target.ok()) return std::move(done)(absl::UnavailableError(target.status().message()));
  std::shared_ptr<CallLink> link;
  {
    MutexLock lock(mutex_);
    if (!stopped_) {
      std::shared_ptr<CallLink>& cached = calls_[*target];
      if (cached == nullptr) cached = std::make_shared<CallLink>(port_, *target);
      link = cached;
      SweepLater();
    }
  }
  if (link == nullptr) return std::move(done)(absl::UnavailableError("this process is stopping"));
  link->Call(method, std::move(request), timeout, std::move(done));
}

void PeerNetwork::SweepLater() {
  if (sweep_posted_) return;
  sweep_posted_ = true;
  port_->loop().PostAfter(kSweepInterval, [this] { Sweep(); });
}

void PeerNetwork::Sweep() {
  std::map<std::string, std::shared_ptr<CallLink>> links;
  std::vector<std::shared_ptr<CallLink>> retired;
  {
    MutexLock lock(mutex_);
    sweep_posted_ = false;
    links = calls_;
    retired = retired_;
  }
  const absl::Duration now = port_->runtime()->Uptime();
  for (const std::shared_ptr<CallLink>& link : retired) {
    if (link->Sweep(now)) continue;
    link->Close();
    MutexLock lock(mutex_);
    std::erase(retired_, link);
  }
  bool waiting = false;
  for (const auto& [address, link] : links) {
    waiting |= link->Sweep(now);
    if (!link->outdated()) continue;
    MutexLock lock(mutex_);
    if (calls_.erase(address) > 0) retired_.push_back(link);
  }
  MutexLock lock(mutex_);
  if ((waiting || !retired_.empty()) && !stopped_) SweepLater();
}

std::shared_ptr<PeerLink> PeerNetwork::Link(MemberId member) const {
  MutexLock lock(mutex_);
  const auto it = links_.find(member);
  return it == links_.end() ? nullptr : it->second;
}

std::map<MemberId, std::shared_ptr<PeerLink>> PeerNetwork::Links() const {
  MutexLock lock(mutex_);
  return links_;
}

std::vector<MemberId> PeerNetwork::Connected() const {
  std::vector<MemberId> members;
  for (const auto& [member, link] : Links()) {
    if (link->connected()) members.push_back(member);
  }
  return members;
}

void PeerNetwork::Probe() {
  for (const auto& [member, link] : Links()) {
    if (!link->connected()) continue;
    Call(link->url(), kProbeCall, {}, kProbeInterval,
         [this, id = member, begun = port_->runtime()->Uptime()](const auto& answer) {
           if (answer.ok()) port_->options().round_trip(id, port_->runtime()->Uptime() - begun);
         });
  }
  if (!port_->stopping()) port_->loop().PostAfter(kProbeInterval, [this] { Probe(); });
}

}  // namespace kv
