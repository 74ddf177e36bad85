// Replica: membership changes, leadership transfer, and the cluster's machine version.
#include <spdlog/spdlog.h>

#include <algorithm>
#include <iterator>
#include <set>
#include <string>
#include <utility>

#include "base/mark.h"
#include "base/status.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/forward.h"
#include "server/replica/replica.h"
#include "server/runtime/loop_handle.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr absl::Duration kRaiseDeadline = absl::Seconds(10);
constexpr absl::Duration kVerifyDeadline = absl::Seconds(3);
constexpr absl::Duration kVerifyPause = absl::Seconds(1);  // After a message that was not true.
// Changes that wait, and likewise transfers. Each batch of the raft loop looks at all of them.
constexpr size_t kChangesMax = 256;
constexpr size_t kStrangersMax = 8;  // Members that are met but not in the configuration.

bool Names(const raft::MemberChange& change, MemberId id) {
  return std::ranges::find(change.targets, id, &raft::MemberTarget::id) != change.targets.end();
}

bool MakesVoter(const raft::MemberChange& change, MemberId id) {
  return std::ranges::any_of(change.targets, [id](const raft::MemberTarget& target) {
    return target.id == id && target.fate == raft::MemberFate::kVoter;
  });
}

// Checks MemberChange::guard on the leader `self`.
raft::ChangeRefusal CheckGuard(const raft::MemberChange& change, MemberId self, Index last_index,
                               const raft::Members& members,
                               const std::vector<raft::FollowerStatus>& followers) {
  // FollowerStatus::active stays true for a while after a connection is lost, but the state changes
  // to kProbe at once.
  const auto active = [&](MemberId id) {
    return id == self || std::ranges::any_of(followers, [id](const raft::FollowerStatus& follower) {
             return follower.id == id && follower.active &&
                    follower.state == raft::Progress::State::kReplicate;
           });
  };
  switch (change.guard) {
    case raft::MemberGuard::kNone:
      return raft::ChangeRefusal::kNone;
    case raft::MemberGuard::kAllActive:
      return std::ranges::all_of(members.voters, active) ? raft::ChangeRefusal::kNone
                                                         : raft::ChangeRefusal::kInactive;
    case raft::MemberGuard::kQuorumActive: {
      // Also if the targets do not answer: they may return just in time to commit the change, and
      // without them there would be no quorum.
      size_t rest = 0;
      size_t answer = 0;
      for (const MemberId id : members.voters) {
        if (Names(change, id)) continue;
        ++rest;
        if (active(id)) ++answer;
      }
      return answer > rest / 2 ? raft::ChangeRefusal::kNone : raft::ChangeRefusal::kInactive;
    }
    case raft::MemberGuard::kCaughtUp:
      return std::ranges::all_of(
                 followers,
                 [&](const raft::FollowerStatus& follower) {
                   return !MakesVoter(change, follower.id) ||
                          (follower.active && follower.match >= last_index - last_index / 10);
                 })
                 ? raft::ChangeRefusal::kNone
                 : raft::ChangeRefusal::kNotCaughtUp;
  }
  return raft::ChangeRefusal::kNone;
}

}  // namespace

void Replica::SetPeers(const raft::Members& members) {
  UpdateLeaseLength(members);
  std::map<MemberId, PeerAddress> peers;
  std::set<std::string> urls;  // Of the current members.
  for (MemberId member : members.All()) {
    std::optional<MemberRecord> record = RecordOf(members, member);
    if (record) urls.insert(record->peer_urls.begin(), record->peer_urls.end());
    if (member == id()) continue;
    PeerAddress& peer = peers[member];
    peer.id = member;
    if (record) {
      peer.urls = std::move(record->peer_urls);
      peer.node_uuid = std::move(record->node_uuid);
    }
  }
  for (const auto& [member, met] : met_) {
    if (members.IsRemoved(member)) continue;
    PeerAddress& peer = peers[member];
    if (peer.id == 0) peer = {.id = member, .node_uuid = met.node_uuid, .urls = {}};
    if (!peer.node_uuid.empty() && peer.node_uuid != met.node_uuid) continue;
    std::ranges::copy_if(met.peer_urls, std::back_inserter(peer.named_urls),
                         [&peer](const std::string& url) {
                           return std::ranges::find(peer.urls, url) == peer.urls.end();
                         });
  }
  // Keep the address of a removed member, so that it can be told of its removal, unless another
  // member uses that address now.
  for (const auto& [member, peer] : peers_) {
    const bool replaced = std::ranges::any_of(
        peer.AllUrls(), [&urls](const std::string& url) { return urls.contains(url); });
    if (members.IsRemoved(member) && !replaced) peers.emplace(member, peer);
  }
  if (peers == peers_) return;
  peers_ = std::move(peers);
  std::vector<PeerAddress> addresses;
  for (const auto& [member, peer] : peers_) addresses.push_back(peer);
  network_->SetPeers(std::move(addresses));
}

void Replica::OnPeerMet(LocalIdentity peer) {
  const MemberId id = peer.member_id;
  const raft::Members& members = core_.members();
  std::erase_if(met_, [&](const auto& met) { return members.IsRemoved(met.first); });
  const auto strangers = std::ranges::count_if(
      met_, [&](const auto& met) { return !members.IsMember(met.first) && met.first != id; });
  if (!members.IsMember(id) && static_cast<size_t>(strangers) >= kStrangersMax) return;
  met_.insert_or_assign(id, std::move(peer));
  SetPeers(members);
  RaiseClusterVersion();
}

void Replica::Verify(MemberId member, Claim claim, absl::AnyInvocable<void(bool) &&> done) {
  const auto peer = peers_.find(member);
  if (peer == peers_.end()) return std::move(done)(false);
  std::vector<std::string> urls = peer->second.urls;
  // A member that was away may not know a new address of the others yet: the snapshot tells it.
  // Nobody is believed at a new address who says that this member was removed.
  // NOLINTNEXTLINE(bugprone-compare-pointer-to-member-virtual-function): it is not virtual.
  const bool snapshot = claim == &pb::VerifyResponse::sends_snapshot;
  if (snapshot || urls.empty()) urls = peer->second.AllUrls();
  AskAt(std::move(urls), NewForward<pb::VerifyRequest>(self_, member).SerializeAsString(), claim,
        std::move(done));
}

// Asks at the next URL if nobody answers at one.
void Replica::AskAt(std::vector<std::string> urls, std::string request, Claim claim,
                    absl::AnyInvocable<void(bool) &&> done) {
  if (urls.empty()) return std::move(done)(false);
  const std::string url = std::move(urls.front());
  urls.erase(urls.begin());
  network_->Call(
      url, kVerifyCall, request, kVerifyDeadline,
      OnLoop(handle_, [this, urls = std::move(urls), request, claim,
                       done = std::move(done)](absl::StatusOr<std::string> answer) mutable {
        raft_loop_->AssertCurrent();
        if (closed_) return;
        const bool absent = answer.status().code() == absl::StatusCode::kUnavailable;
        if (absent && !urls.empty()) {
          return AskAt(std::move(urls), std::move(request), claim, std::move(done));
        }
        std::optional<pb::VerifyResponse> response;
        if (answer.ok()) response = ParseMessage<pb::VerifyResponse>(*answer);
        std::move(done)(response && ((*response).*claim)());
      }));
}

void Replica::ServeVerify(pb::VerifyRequest& request, CallCaller caller) {
  const MemberId asks = request.header().from_member_id();
  pb::VerifyResponse response;
  response.set_removed(core_.WasRemoved(asks));
  response.set_sends_snapshot(snapshots_under_way_.contains(asks));
  caller.Answer(response.SerializeAsString());
}

// A member that believes it was removed never starts again from its disk, so it asks first.
void Replica::OnToldRemoved(raft::Envelope envelope) {
  if (MUTANT("replica.removal_not_verified")) return core_.Step(std::move(envelope));
  if (std::exchange(verifying_removal_, true)) return;
  const MemberId from = envelope.from;
  Verify(from, &pb::VerifyResponse::removed,
         OnLoop(handle_, [this, envelope = std::move(envelope)](bool removed) mutable {
           raft_loop_->AssertCurrent();
           if (closed_) return;
           if (removed) return core_.Step(std::move(envelope));
           spdlog::warn(
               "ignored the message that this member was removed from the cluster: its sender, "
               "member {:x}, does not confirm it at its peer URL",
               envelope.from);
           raft_loop_->PostAfter(kVerifyPause, [this] {
             raft_loop_->AssertCurrent();
             verifying_removal_ = false;
           });
         }));
}

void Replica::CallLeader(MemberId leader, const char* method, std::string request,
                         absl::Duration deadline, Network::CallDone done) {
  const auto peer = peers_.find(leader);
  const std::vector<std::string> urls =
      peer == peers_.end() ? std::vector<std::string>() : peer->second.AllUrls();
  if (urls.empty()) {
    return std::move(done)(MakeStatus(absl::StatusCode::kUnavailable,
                                      "the address of member {:x} is not known", leader));
  }
  const size_t used = unreached_->load(std::memory_order_relaxed);
  network_->Call(urls[used % urls.size()], method, std::move(request), deadline,
                 [unreached = unreached_, used,
                  done = std::move(done)](absl::StatusOr<std::string> answer) mutable {
                   if (answer.status().code() == absl::StatusCode::kUnavailable) {
                     // Several calls may have failed together: move on by one URL.
                     size_t expected = used;
                     unreached->compare_exchange_strong(expected, used + 1);
                   }
                   std::move(done)(std::move(answer));
                 });
}

void Replica::AskLeader(const char* method, std::string body, absl::Duration deadline,
                        Network::CallDone done) {
  Caller<absl::StatusOr<std::string>> caller(
      std::move(done), MakeStatus(absl::StatusCode::kUnavailable, "no leader"));
  ToRaft([this, method, body = std::move(body), until = runtime_->Uptime() + deadline,
          caller = std::move(caller)]() mutable {
    raft_loop_->AssertCurrent();
    const MemberId leader = core_.status().leader;
    if (closed_ || stop_by_ || leader == 0) return;
    caller.Otherwise(OutcomeUnknown());
    auto call = NewForward<pb::LeaderCall>(self_, leader);
    call.set_body(std::move(body));
    const uint64_t number = next_number_++;
    leader_calls_.emplace(number, LeaderCall{.to = leader, .caller = std::move(caller)});
    CallLeader(leader, method, call.SerializeAsString(), TimeLeft(until),
               OnLoop(handle_, [this, number](absl::StatusOr<std::string> answer) {
                 raft_loop_->AssertCurrent();
                 auto asked = leader_calls_.extract(number);
                 if (asked) QueueAnswer(asked.mapped().caller, std::move(answer));
               }));
  });
}

void Replica::AnswerAsLeader(const char* method, Network::Serve serve) {
  network_->Handle(
      method, [self = self_, handle = handle_, machine = machine_, serve = std::move(serve)](
                  std::string bytes, absl::Duration deadline, Network::Answer answer) {
        std::optional<pb::LeaderCall> call = ParseForward<pb::LeaderCall>(bytes, self);
        if (!call) return std::move(answer)(NotServed());
        const MemberId from = call->header().from_member_id();
        if (handle->Ask([&] { return machine->members().IsRemoved(from); }).value_or(false)) {
          return std::move(answer)(
              MakeStatus(absl::StatusCode::kPermissionDenied, "member {:x} was removed", from));
        }
        serve(std::move(*call->mutable_body()), deadline, std::move(answer));
      });
}

void Replica::ChangeMembers(raft::MemberChange change, absl::Duration deadline, MembersDone done) {
  Change waiting;
  waiting.change = std::move(change);
  waiting.deadline = runtime_->Uptime() + deadline;
  waiting.caller = Caller<MembersResult>(std::move(done), {.error = ReplicaError::kStopped});
  if (stopping_.load()) return;
  ToRaft([this, waiting = std::move(waiting)]() mutable {
    raft_loop_->AssertCurrent();
    if (closed_ || stop_by_) return;
    if (changes_.size() + forwarded_changes_.size() >= kChangesMax) {
      return waiting.caller.Answer({.error = ReplicaError::kOverloaded});
    }
    changes_.push_back(std::move(waiting));
  });
}

void Replica::ServeForwardedChange(pb::ChangeMembersRequest& request, CallCaller caller) {
  std::optional<raft::MemberChange> requested = DecodeChange(request);
  if (!requested) return;
  caller.Otherwise(OutcomeUnknown());
  Change& change = changes_.emplace_back();
  change.change = *std::move(requested);
  change.deadline = runtime_->Uptime() + DecodeDeadline(request.deadline_ms());
  change.forwarded = true;
  change.caller = Caller<MembersResult>(
      [machine = machine_, caller = std::move(caller)](const MembersResult& result) mutable {
        pb::ChangeMembersResponse response;
        Encode(result, &response);
        response.set_index(machine->applied().index);
        caller.Answer(response.SerializeAsString());
      },
      {.error = ReplicaError::kStopped});
}

void Replica::ServeChanges() {
  if (changes_.empty()) return;
  std::vector<Change> changes = std::exchange(changes_, {});
  for (Change& change : changes) {
    if (!ServeChange(change)) changes_.push_back(std::move(change));
  }
}

bool Replica::ServeChange(Change& change) {
  if (!change.caller) return true;
  if (change.position.index > 0) {
    if (applied_ < change.position.index) return false;
    raft::Members members = machine_->members();
    if (members.IsJoint()) {
      MARK("replica.change_waits_for_leaving_joint");
      return false;
    }
    change.caller.Answer({.error = ReplicaError::kNone, .members = std::move(members)});
    return true;
  }
  const raft::CoreStatus& core = core_.status();
  if (core.role != raft::Role::kLeader) {
    if (change.forwarded) {
      change.caller.Answer({.error = ReplicaError::kNoLeader});
      return true;
    }
    if (core.leader == 0 || hold_) return false;
    ForwardChange(std::move(change), core.leader);
    return true;
  }
  raft::ChangeResult result{.refusal = CheckGuard(change.change, id(), core_.log().last_index(),
                                                  core.members, core_.Followers()),
                            .position = {},
                            .joint = false};
  if (result.refusal == raft::ChangeRefusal::kNone) result = core_.ChangeMembers(change.change);
  change.refusal = result.refusal;
  switch (result.refusal) {
    case raft::ChangeRefusal::kNone:
      change.position = result.position;
      change.caller.Otherwise({.error = ReplicaError::kUnknown});
      return false;
    case raft::ChangeRefusal::kNotLeader:
    case raft::ChangeRefusal::kUnderWay:
    case raft::ChangeRefusal::kNotEstablished:
    case raft::ChangeRefusal::kTransferring:
      return false;  // Temporary: try again.
    case raft::ChangeRefusal::kNothingChanges:
      change.caller.Answer({.error = ReplicaError::kNone, .members = core.members});
      return true;
    case raft::ChangeRefusal::kNoVoter:
    case raft::ChangeRefusal::kUnknownMember:
    case raft::ChangeRefusal::kWasRemoved:
    case raft::ChangeRefusal::kInvalid:
    case raft::ChangeRefusal::kTooMany:
    case raft::ChangeRefusal::kMoved:
    case raft::ChangeRefusal::kInactive:
    case raft::ChangeRefusal::kNotCaughtUp:
      change.caller.Answer({.error = ReplicaError::kNotAccepted, .refusal = result.refusal});
      return true;
  }
  return false;
}

void Replica::ForwardChange(Change change, MemberId leader) {
  uint64_t number = next_number_++;
  absl::Duration left = TimeLeft(change.deadline);
  auto request = NewForward<pb::ChangeMembersRequest>(self_, leader);
  Encode(change.change, &request);
  request.set_deadline_ms(EncodeDeadline(left));
  change.caller.Otherwise({.error = ReplicaError::kUnknown});
  forwarded_changes_.emplace(number, std::move(change));
  CallLeader(leader, kChangeMembersCall, request.SerializeAsString(), left,
             OnLoop(handle_, [this, number](absl::StatusOr<std::string> answer) {
               raft_loop_->AssertCurrent();
               OnChangeAnswered(number, std::move(answer));
             }));
}

void Replica::OnChangeAnswered(uint64_t number, absl::StatusOr<std::string> answer) {
  auto it = forwarded_changes_.find(number);
  if (it == forwarded_changes_.end()) return;
  Change change = std::move(it->second);
  forwarded_changes_.erase(it);
  std::optional<pb::ChangeMembersResponse> response;
  if (answer.ok()) response = ParseMessage<pb::ChangeMembersResponse>(*answer);
  std::optional<MembersResult> result;
  if (response) result = DecodeResult(*response);
  bool not_done =
      result ? result->error == ReplicaError::kNoLeader || result->error == ReplicaError::kStopped
             : answer.status().code() == absl::StatusCode::kUnavailable;
  if (not_done && !stop_by_) {
    MARK("replica.change_sent_again");
    hold_ = true;
    change.caller.Otherwise({.error = ReplicaError::kStopped});
    changes_.push_back(std::move(change));
  } else if (!result) {
    MARK("replica.change_outcome_unknown");
    change.caller.Answer({.error = ReplicaError::kUnknown});
  } else {
    Park(result->error == ReplicaError::kNone ? response->index() : 0, change.deadline,
         [caller = std::move(change.caller), result = *std::move(result)]() mutable {
           caller.Answer(std::move(result));
         });
  }
}

void Replica::TransferLeadership(MemberId to, absl::Duration deadline, TransferDone done) {
  Transfer waiting;
  waiting.to = to;
  waiting.deadline = runtime_->Uptime() + deadline;
  waiting.caller = Caller<ReplicaError>(std::move(done), ReplicaError::kStopped);
  if (stopping_.load()) return;
  ToRaft([this, waiting = std::move(waiting)]() mutable {
    raft_loop_->AssertCurrent();
    if (closed_ || stop_by_) return;
    if (transfers_.size() + forwarded_transfers_.size() >= kChangesMax) {
      return waiting.caller.Answer(ReplicaError::kOverloaded);
    }
    transfers_.push_back(std::move(waiting));
  });
}

void Replica::ServeForwardedTransfer(pb::TransferLeadershipRequest& request, CallCaller caller) {
  caller.Otherwise(OutcomeUnknown());
  Transfer& transfer = transfers_.emplace_back();
  transfer.to = request.to();
  transfer.deadline = runtime_->Uptime() + DecodeDeadline(request.deadline_ms());
  transfer.forwarded = true;
  transfer.caller = Caller<ReplicaError>(
      [caller = std::move(caller)](ReplicaError error) mutable { caller.Answer(Encode(error)); },
      ReplicaError::kStopped);
}

void Replica::ServeTransfers() {
  if (transfers_.empty()) return;
  std::vector<Transfer> transfers = std::exchange(transfers_, {});
  for (Transfer& transfer : transfers) {
    if (!ServeTransfer(transfer)) transfers_.push_back(std::move(transfer));
  }
}

bool Replica::ServeTransfer(Transfer& transfer) {
  const raft::CoreStatus& core = core_.status();
  auto answer = [&transfer](ReplicaError error) {
    transfer.caller.Answer(error);
    return true;
  };
  if (transfer.begun) {
    if (core.role == raft::Role::kLeader) {
      return core.successor == 0 && answer(ReplicaError::kNotAccepted);
    }
    if (core.leader == 0) return false;
    bool as_asked = transfer.to == 0 || core.leader == transfer.to;
    return answer(as_asked ? ReplicaError::kNone : ReplicaError::kNotAccepted);
  }
  if (transfer.to != 0 && core.leader == transfer.to) return answer(ReplicaError::kNone);
  if (core.role != raft::Role::kLeader) {
    if (transfer.forwarded) return answer(ReplicaError::kNoLeader);
    if (core.leader == 0 || hold_) return false;
    ForwardTransfer(std::move(transfer), core.leader);
    return true;
  }
  switch (core_.TransferLeadership(transfer.to)) {
    case raft::TransferRefusal::kNone:
      transfer.begun = true;
      return false;
    case raft::TransferRefusal::kNotLeader:
    case raft::TransferRefusal::kUnderWay:
      return false;  // Temporary: try again.
    case raft::TransferRefusal::kNotVoter:
      return answer(ReplicaError::kNotAccepted);
  }
  return false;
}

void Replica::ForwardTransfer(Transfer transfer, MemberId leader) {
  uint64_t number = next_number_++;
  absl::Duration left = TimeLeft(transfer.deadline);
  auto request = NewForward<pb::TransferLeadershipRequest>(self_, leader);
  request.set_to(transfer.to);
  request.set_deadline_ms(EncodeDeadline(left));
  forwarded_transfers_.emplace(number, std::move(transfer));
  CallLeader(leader, kTransferLeadershipCall, request.SerializeAsString(), left,
             OnLoop(handle_, [this, number](absl::StatusOr<std::string> answer) {
               raft_loop_->AssertCurrent();
               OnTransferAnswered(number, std::move(answer));
             }));
}

// A transfer may be repeated without harm, so it is sent again after an unknown outcome.
void Replica::OnTransferAnswered(uint64_t number, absl::StatusOr<std::string> answer) {
  auto it = forwarded_transfers_.find(number);
  if (it == forwarded_transfers_.end()) return;
  Transfer transfer = std::move(it->second);
  forwarded_transfers_.erase(it);
  std::optional<ReplicaError> error;
  if (answer.ok()) error = DecodeReplicaError(*answer);
  if (error == ReplicaError::kNone || error == ReplicaError::kNotAccepted) {
    return transfer.caller.Answer(*error);
  }
  if (stop_by_) return;
  MARK("replica.transfer_sent_again");
  hold_ = true;
  transfers_.push_back(std::move(transfer));
}

void Replica::SweepChanges() {
  absl::Duration now = runtime_->Uptime();
  auto over = [now](const auto& waiting) { return waiting.deadline <= now; };
  auto over_in_map = [now](const auto& waiting) { return waiting.second.deadline <= now; };
  for (Change& change : changes_) {
    if (!over(change)) continue;
    MembersResult result{.error = ReplicaError::kNoLeader};
    if (change.position.index > 0) {
      result.error = ReplicaError::kUnknown;
    } else if (change.refusal != raft::ChangeRefusal::kNone) {
      result = {.error = ReplicaError::kNotAccepted, .refusal = change.refusal};
    }
    change.caller.Answer(std::move(result));
  }
  for (Transfer& transfer : transfers_) {
    if (!over(transfer)) continue;
    transfer.caller.Answer(transfer.begun ? ReplicaError::kNotAccepted : ReplicaError::kNoLeader);
  }
  std::erase_if(changes_, over);
  std::erase_if(transfers_, over);
  // Destroying these answers kUnknown.
  for (auto& [number, transfer] : forwarded_transfers_) {
    transfer.caller.Otherwise(ReplicaError::kUnknown);
  }
  std::erase_if(forwarded_changes_, over_in_map);
  std::erase_if(forwarded_transfers_, over_in_map);
}

void Replica::RaiseClusterVersion() {
  const raft::CoreStatus& core = core_.status();
  if (!options_.raise_cluster_version || core.role != raft::Role::kLeader || !core.established ||
      stop_by_) {
    return;
  }
  uint32_t least = self_.machine_version;
  for (MemberId member : core.members.All()) {
    if (member == id()) continue;
    const auto met = met_.find(member);
    if (met == met_.end()) return;
    least = std::min(least, met->second.machine_version);
  }
  if (least <= raised_to_) return;
  raised_to_ = least;
  std::optional<std::string> command = options_.raise_cluster_version(least);
  if (!command) return;
  spdlog::info("all members support machine version {}: raising the cluster to it", least);
  Proposal proposal;
  proposal.command = *std::move(command);
  proposal.deadline = runtime_->Uptime() + kRaiseDeadline;
  proposal.forwarded = true;  // Do not forward it: another leader proposes this itself.
  Admit(std::move(proposal));
}

}  // namespace kv
