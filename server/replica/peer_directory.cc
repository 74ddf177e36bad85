#include "server/replica/peer_directory.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <iterator>
#include <set>
#include <utility>

#include "base/status.h"
#include "proto/internal/peer.pb.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr absl::Duration kVerifyTimeout = absl::Seconds(3);
constexpr absl::Duration kTellTimeout = absl::Seconds(3);
// If the sender of a raft::Removed message does not confirm it, further such messages are ignored
// for this long.
constexpr absl::Duration kVerifyRetryDelay = absl::Seconds(1);
// The maximum number of handshakes to remember from peers that are not in the configuration.
constexpr size_t kNonMembersMax = 8;

}  // namespace

void PeerDirectory::SetMembers(const raft::Members& members) {
  std::map<MemberId, PeerAddress> peers;
  std::set<std::string> urls;  // The peer URLs of all current members.
  for (MemberId member : members.All()) {
    std::optional<MemberRecord> record = RecordOf(members, member);
    if (record) urls.insert(record->peer_urls.begin(), record->peer_urls.end());
    if (member == self_.member_id) continue;
    PeerAddress& peer = peers[member];
    peer.id = member;
    if (record) {
      peer.urls = std::move(record->peer_urls);
      peer.node_uuid = std::move(record->node_uuid);
    }
  }
  // Forget the URLs from AddAddress once the configuration has them. Until then, try them first.
  std::erase_if(added_urls_, [&peers](const auto& added) {
    const auto peer = peers.find(added.first);
    return peer == peers.end() || std::ranges::count(peer->second.urls, added.second.front()) > 0;
  });
  for (const auto& [member, added] : added_urls_) {
    std::vector<std::string>& trusted_urls = peers[member].urls;
    trusted_urls.insert(trusted_urls.begin(), added.begin(), added.end());
  }
  // Add the URLs from handshakes, including those of peers that the configuration doesn't list yet.
  for (const auto& [member, identity] : identities_) {
    if (members.IsRemoved(member)) continue;
    PeerAddress& peer = peers[member];
    if (peer.id == 0) peer = {.id = member, .node_uuid = identity.node_uuid, .urls = {}};
    // Ignore a handshake that came from a different data directory than the configured one.
    if (!peer.node_uuid.empty() && peer.node_uuid != identity.node_uuid) continue;
    std::ranges::copy_if(identity.peer_urls, std::back_inserter(peer.handshake_urls),
                         [&peer](const std::string& url) {
                           return std::ranges::find(peer.urls, url) == peer.urls.end();
                         });
  }
  // Keep the address of a removed member, so that it can be told of its removal, unless another
  // member uses that address now.
  for (const auto& [member, peer] : addresses_) {
    const bool replaced = std::ranges::any_of(
        peer.AllUrls(), [&urls](const std::string& url) { return urls.contains(url); });
    if (members.IsRemoved(member) && !replaced) peers.emplace(member, peer);
  }
  if (peers == addresses_) return;
  addresses_ = std::move(peers);
  std::vector<PeerAddress> addresses;
  for (const auto& [member, peer] : addresses_) addresses.push_back(peer);
  network_.SetPeers(std::move(addresses));
}

void PeerDirectory::OnHandshake(LocalIdentity peer) {
  const MemberId id = peer.member_id;
  const raft::Members& members = core_.members();
  std::erase_if(identities_,
                [&](const auto& identity) { return members.IsRemoved(identity.first); });
  const auto non_members = std::ranges::count_if(identities_, [&](const auto& identity) {
    return !members.IsMember(identity.first) && identity.first != id;
  });
  if (!members.IsMember(id) && static_cast<size_t>(non_members) >= kNonMembersMax) return;
  identities_.insert_or_assign(id, std::move(peer));
}

const LocalIdentity* PeerDirectory::IdentityOf(MemberId member) const {
  if (member == self_.member_id) return &self_;
  const auto identity = identities_.find(member);
  return identity == identities_.end() ? nullptr : &identity->second;
}

PeerAddress PeerDirectory::AddressOf(MemberId member) const {
  const auto peer = addresses_.find(member);
  return peer == addresses_.end() ? PeerAddress() : peer->second;
}

// Tries the URLs from the sender's handshake as well as the configured ones, because the sender may
// have moved, and its new address might be recorded only in the snapshot itself.
void PeerDirectory::VerifySnapshot(MemberId member, Completion<bool> completion) {
  Verify(member, AddressOf(member).AllUrls(),
         [completion = std::move(completion)](const pb::VerifyResponse& response) mutable {
           completion.Answer(response.sends_snapshot());
         });
}

// Asks the sender to confirm that this member was removed, using its configured URLs if it has any.
// Believing a forged message would be fatal, because a removed member can never restart from its
// data directory.
void PeerDirectory::VerifyRemoval(raft::Envelope envelope) {
  if (verifying_removal_) return;
  verifying_removal_ = true;
  const PeerAddress sender = AddressOf(envelope.from);
  Verify(envelope.from, sender.urls.empty() ? sender.handshake_urls : sender.urls,
         [this, envelope](const pb::VerifyResponse& response) {
           if (response.removed()) return core_.Step(envelope);
           spdlog::warn(
               "ignored a notice that this member was removed from the cluster: the sender, member "
               "{:x}, did not confirm it when called at its peer URL",
               envelope.from);
           loop_.PostAfter(kVerifyRetryDelay, [this] { verifying_removal_ = false; });
         });
}

// Tries the URLs in order until one is reachable.
void PeerDirectory::Verify(MemberId member, std::vector<std::string> urls, Verified done) {
  if (urls.empty()) return std::move(done)({});
  const std::string url = std::move(urls.front());
  urls.erase(urls.begin());
  auto answered = [this, member, rest = std::move(urls),
                   done = std::move(done)](const absl::StatusOr<std::string>& answer) mutable {
    if (absl::IsUnavailable(answer.status())) {
      return Verify(member, std::move(rest), std::move(done));
    }
    std::move(done)(ParseAnswer<pb::VerifyResponse>(answer).value_or(pb::VerifyResponse()));
  };
  network_.Call(url, kVerifyCall, NewForward<pb::VerifyRequest>(self_, member).SerializeAsString(),
                kVerifyTimeout, loop_.Bind(std::move(answered)));
}

void PeerDirectory::CallLeader(const char* method, std::string request, absl::Duration timeout,
                               Network::CallDone done) {
  const MemberId leader = core_.status().leader;
  const auto peer = addresses_.find(leader);
  const auto urls = peer == addresses_.end() ? std::vector<std::string>() : peer->second.AllUrls();
  if (urls.empty()) {
    return std::move(done)(Unavailable("the address of member {:x} is unknown", leader));
  }
  size_t used = leader_failures_->load(std::memory_order_relaxed);
  network_.Call(urls[used % urls.size()], method, std::move(request), timeout,
                [failures = leader_failures_, used,
                 done = std::move(done)](absl::StatusOr<std::string> answer) mutable {
                  // Advance by only one URL, even if several calls have failed together.
                  if (absl::IsUnavailable(answer.status())) {
                    failures->compare_exchange_strong(used, used + 1);
                  }
                  std::move(done)(std::move(answer));
                });
}

void PeerDirectory::AskLeader(const char* method, std::string body, absl::Duration deadline,
                              PeerCompletion caller) {
  const MemberId leader = core_.status().leader;
  auto request = NewForward<pb::LeaderCall>(self_, leader);
  request.set_body(std::move(body));
  caller.SetDefaultResult(OutcomeUnknown());
  const auto call = leader_calls_.insert(leader_calls_.end(), {leader, std::move(caller)});
  CallLeader(method, request.SerializeAsString(), loop_.TimeLeft(deadline),
             loop_.Bind([this, call](absl::StatusOr<std::string> answer) {
               loop_.Answer(call->caller, std::move(answer));
               leader_calls_.erase(call);
             }));
}

void PeerDirectory::Tell(MemberId member, const char* method, const std::string& body) {
  auto request = NewForward<pb::LeaderCall>(self_, member);
  request.set_body(body);
  for (const std::string& url : AddressOf(member).AllUrls()) {
    network_.Call(url, method, request.SerializeAsString(), kTellTimeout, [](const auto&) {});
  }
}

void PeerDirectory::OnLeaderChange(MemberId leader) {
  for (LeaderCall& call : leader_calls_) {
    if (call.to != leader) loop_.Answer(call.caller, {OutcomeUnknown()});
  }
}

}  // namespace kv
