#include "server/node/state_check.h"

#include <fmt/format.h>

#include <algorithm>
#include <functional>
#include <utility>

#include "base/mark.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

constexpr absl::Duration kCallTimeout = absl::Seconds(30);
constexpr absl::Duration kRaiseDeadline = absl::Seconds(10);
// The next check starts after at least this many times the duration of the last one.
constexpr int kPauseFactor = 20;

absl::StatusOr<StateHash> HashOf(const View& view) {
  ASSIGN_OR_RETURN(const uint32_t hash, view.Hash());
  return StateHash{.revision = view.revision(), .compacted = view.head().compacted, .hash = hash};
}

std::string Encode(const StateHash& hash) {
  kvd::internal::StateHashResponse message;
  message.set_revision(hash.revision);
  message.set_compacted(hash.compacted);
  message.set_hash(hash.hash);
  return message.SerializeAsString();
}

}  // namespace

std::vector<MemberId> DivergentMembers(MemberId leader,
                                       const std::map<MemberId, StateHash>& answers) {
  const StateHash& own = answers.at(leader);
  std::map<uint32_t, size_t> votes;
  const auto comparable = [&own](const StateHash& answer) {
    if (MUTANT("state_check.unlike_are_compared")) return true;
    return answer.revision == own.revision && answer.compacted == own.compacted;
  };
  for (const auto& [member, answer] : answers) {
    if (comparable(answer)) ++votes[answer.hash];
  }
  uint32_t right = own.hash;
  for (const auto& [hash, count] : votes) {
    if (MUTANT("state_check.leader_is_right")) continue;
    if (count > votes[right]) right = hash;
  }
  std::vector<MemberId> differing;
  for (const auto& [member, answer] : answers) {
    if (comparable(answer) && answer.hash != right) differing.push_back(member);
  }
  return differing;
}

void StateCheck::Start() {
  context_.network.Handle(kStateHashCall,
                          ServeOnLoop(context_.handle, std::bind_front(&StateCheck::Serve, this)));
  BeginLater();
}

void StateCheck::Serve(const std::string& request, absl::Duration /*deadline*/, PeerCaller caller) {
  kvd::internal::StateHashRequest message;
  if (!ParseFromPeer(request, message) || message.to_member_id() != replica_.id()) {
    return caller.Answer(
        MakeStatus(absl::StatusCode::kNotFound, "the request is for another member"));
  }
  absl::StatusOr<View> view = machine_.At(message.revision());
  if (!view.ok()) return caller.Answer(view.status());
  // The view keeps its data alive, even if the machine is destroyed meanwhile.
  context_.work->Post([view = *std::move(view), caller = std::move(caller)]() mutable {
    absl::StatusOr<StateHash> hash = HashOf(view);
    caller.Answer(hash.ok() ? absl::StatusOr<std::string>(Encode(*hash)) : hash.status());
  });
}

void StateCheck::BeginLater(absl::Duration at_least) {
  context_.After(std::max(context_.config.state_check_interval, at_least), [this] { Begin(); });
}

void StateCheck::Begin() {
  if (!replica_.leading()) return BeginLater();
  context_.work->Post(
      [this, view = machine_.Latest(), runtime = &context_.runtime, handle = context_.handle] {
        const absl::Duration begun = runtime->Uptime();
        absl::StatusOr<StateHash> own = HashOf(view);
        const absl::Duration took = runtime->Uptime() - begun;
        handle->Post([this, own = std::move(own), took] {
          if (own.ok()) {
            AskOthers(*own, took);
          } else {
            context_.Warn(fmt::format("cannot compute the hash of all keys: reason={}",
                                      Message(own.status())));
          }
          BeginLater(kPauseFactor * took);
        });
      });
}

void StateCheck::AskOthers(const StateHash& own, absl::Duration took) {
  const MemberId self = replica_.id();
  const raft::Members members = machine_.members();
  auto round = std::make_shared<Round>();
  round->revision = own.revision;
  round->timeout = kCallTimeout + 2 * took;
  round->answers[self] = own;
  for (const auto& [id, bytes] : members.records) {
    std::optional<MemberRecord> record = DecodeMemberRecord(bytes);
    if (id == self || !record || record->node_uuid.empty() || record->peer_urls.empty()) continue;
    ++round->awaited;
    Ask(round, id, std::move(record->peer_urls));
  }
}

void StateCheck::Ask(const std::shared_ptr<Round>& round, MemberId member,
                     std::vector<std::string> urls) {
  kvd::internal::StateHashRequest request;
  request.set_to_member_id(member);
  request.set_revision(round->revision);
  const std::string url = std::move(urls.front());
  urls.erase(urls.begin());
  const auto answered = [this, round, member, urls](const absl::StatusOr<std::string>& answer) {
    if (!answer.ok() && !urls.empty()) return Ask(round, member, urls);
    kvd::internal::StateHashResponse message;
    if (answer.ok() && ParseFromPeer(*answer, message)) {
      round->answers[member] = {
          .revision = message.revision(), .compacted = message.compacted(), .hash = message.hash()};
    }
    if (--round->awaited == 0) Evaluate(*round);
  };
  context_.network.Call(url, kStateHashCall, request.SerializeAsString(), round->timeout,
                        OnLoop(context_.handle, answered));
}

void StateCheck::Evaluate(const Round& round) {
  // In a tie the leader's hash wins. But only a majority justifies giving up a member's data.
  std::map<uint32_t, size_t> votes;
  size_t most = 0;
  for (const auto& [member, answer] : round.answers) most = std::max(most, ++votes[answer.hash]);
  const bool outvoted = 2 * most > round.answers.size();
  for (const MemberId member : DivergentMembers(replica_.id(), round.answers)) {
    MARK("state_check.member_differs");
    const std::string next =
        outvoted ? fmt::format(
                       "\"kvctl member remove {:x}\", which ends the alarm; then add it again with "
                       "an empty data directory",
                       member)
                 : "compare all members with \"kvctl endpoint hashkv --cluster\", because this one "
                   "may be right; if no majority has the same hash, restore a backup";
    context_.Warn(fmt::format(
        "data corruption: the keys of member {:x} differ from those of the other members at "
        "revision {}; writes are refused while the alarm CORRUPT is raised. Next: {}",
        member, round.revision, next));
    Raise(member);
  }
}

void StateCheck::Raise(MemberId member) {
  const RaisedAlarm raised{.type = etcdserverpb::CORRUPT, .member = member};
  if (machine_.maintenance().Raised(raised)) return;
  // No retry: the next check finds the difference again.
  replica_.Propose(RaiseAlarmCommand(raised), kRaiseDeadline, [](const ProposalResult&) {});
}

}  // namespace kv
