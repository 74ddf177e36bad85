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
constexpr absl::Duration kCatchUpMax = absl::Seconds(1);
constexpr absl::Duration kRaiseTimeout = absl::Seconds(10);
// The pause after a check is at least kPauseFactor * hashing time, so hashing uses about 5%.
constexpr int kPauseFactor = 20;

kvd::internal::StateHashResponse ToMessage(const StateHash& hash) {
  kvd::internal::StateHashResponse message;
  message.set_revision(hash.revision);
  message.set_compacted(hash.compacted);
  message.set_hash(hash.hash);
  message.set_version(hash.version);
  return message;
}

StateHash FromMessage(const kvd::internal::StateHashResponse& message) {
  return {message.revision(), message.compacted(), message.hash(), message.version()};
}

bool AreComparable(const StateHash& one, const StateHash& other) {
  if (MUTANT("state_check.unlike_are_compared")) return true;
  return one.revision == other.revision && one.compacted == other.compacted;
}

}  // namespace

std::vector<MemberId> DivergentMembers(MemberId leader,
                                       const std::map<MemberId, StateHash>& answers) {
  const StateHash& own = answers.at(leader);
  std::map<uint32_t, size_t> votes;
  for (const auto& [member, answer] : answers) {
    if (AreComparable(answer, own)) ++votes[answer.hash];
  }
  uint32_t right = own.hash;
  for (const auto& [hash, count] : votes) {
    if (MUTANT("state_check.leader_is_right")) continue;
    if (count > votes[right]) right = hash;
  }
  std::vector<MemberId> differing;
  for (const auto& [member, answer] : answers) {
    if (AreComparable(answer, own) && answer.hash != right) differing.push_back(member);
  }
  return differing;
}

bool IsOutvoted(MemberId member, const raft::Members& members,
                const std::map<MemberId, StateHash>& answers) {
  const StateHash& own = answers.at(member);
  bool outvoted = false;
  for (const auto& other : answers) {
    const StateHash& hash = other.second;
    if (hash.version != own.version) return false;
    const auto agrees = [&](MemberId id) { return answers.contains(id) && answers.at(id) == hash; };
    outvoted |=
        AreComparable(hash, own) && hash.hash != own.hash && raft::IsQuorum(members, agrees);
  }
  return outvoted;
}

void StateCheck::Start() {
  context_.network.Handle(kStateHashCall,
                          ServeOnLoop(context_.handle, std::bind_front(&StateCheck::Serve, this)));
  BeginLater();
}

void StateCheck::Serve(const std::string& request, absl::Duration /*timeout*/,
                       PeerCompletion caller) {
  kvd::internal::StateHashRequest message;
  if (!ParseFromPeer(request, message) || message.to_member_id() != replica_.id()) {
    return caller.Answer(
        MakeStatus(absl::StatusCode::kNotFound, "the request is for another member"));
  }
  if (message.has_outvoted()) {
    OnOutvoted(FromMessage(message.outvoted()));
    return caller.Answer(std::string());
  }
  auto answer = [caller = std::move(caller)](const absl::StatusOr<StateHash>& hash) mutable {
    hash.ok() ? caller.Answer(ToMessage(*hash).SerializeAsString()) : caller.Answer(hash.status());
  };
  const Revision revision = message.revision();
  if (revision <= machine_.applied_state().revision) return Hash(revision, std::move(answer));
  // This member has not applied `revision` yet. Catch up with a linearizable read, then hash.
  replica_.Read(kCatchUpMax,
                OnLoop(context_.handle, [=, this, answer = std::move(answer)](ReadResult) mutable {
                  Hash(revision, std::move(answer));
                }));
}

void StateCheck::Hash(Revision revision,
                      absl::AnyInvocable<void(absl::StatusOr<StateHash>) &&> done) {
  const std::weak_ptr<const Database> state = machine_.database();
  if (machine_.health() != raft::Health::kSound) return std::move(done)(DamagedMemberError());
  absl::StatusOr<View> view = machine_.At(revision);
  if (!view.ok()) return std::move(done)(view.status());
  const StateHash result{view->revision(), view->applied_state().compacted, 0,
                         context_.config.version};
  auto hashed = [=, this, done = std::move(done)](const absl::StatusOr<uint32_t>& hash) mutable {
    if (!hash.ok()) return std::move(done)(hash.status());
    hashed_ = state;
    own_.emplace(result).hash = *hash;
    std::move(done)(*own_);
  };
  // The view keeps its data alive, even if the machine is destroyed meanwhile.
  context_.work->Post(
      [view = *std::move(view), then = OnLoop(context_.handle, std::move(hashed))]() mutable {
        then(view.Hash());
      });
}

void StateCheck::BeginLater(absl::Duration at_least) {
  context_.After(std::max(context_.config.state_check_interval, at_least),
                 [this] { CheckValues(); });
}

// Each member checks its own large values, and then calls Begin.
void StateCheck::CheckValues() {
  if (machine_.health() != raft::Health::kSound) return Begin();
  const auto wanted = [alive = std::weak_ptr(alive_)] { return !alive.expired(); };
  context_.work->Post([view = machine_.Latest().WithCancel(wanted),
                       then = OnLoop(context_.handle, [this] { Begin(); })]() mutable {
    view.CheckValues(View::Values::kNew).IgnoreError();  // The view reports damage.
    then();
  });
}

void StateCheck::Begin() {
  if (!replica_.leading() || machine_.health() != raft::Health::kSound) {
    differed_.clear();
    return BeginLater();
  }
  Hash(0, [this, begun = context_.runtime.Uptime()](const absl::StatusOr<StateHash>& own) {
    const absl::Duration took = context_.runtime.Uptime() - begun;
    if (!own.ok()) {
      context_.Warn(
          fmt::format("cannot compute the hash of all keys: reason={}", Message(own.status())));
      return BeginLater(kPauseFactor * took);
    }
    const auto round = std::make_shared<Round>(Round{.revision = own->revision,
                                                     .timeout = kCallTimeout + 2 * took,
                                                     .pause = kPauseFactor * took,
                                                     .members = machine_.members(),
                                                     .unasked = {},
                                                     .answers = {{replica_.id(), *own}}});
    for (const MemberId id : round->members.All()) {
      const MemberRecord record = RecordOf(round->members, id).value_or(MemberRecord());
      if (record.node_uuid.empty()) continue;
      for (const std::string& url : record.peer_urls) round->unasked.emplace_back(id, url);
    }
    AskNext(round);
  });
}

void StateCheck::AskNext(const std::shared_ptr<Round>& round) {
  std::erase_if(round->unasked,
                [&](const auto& each) { return round->answers.contains(each.first); });
  if (round->unasked.empty()) return Evaluate(*round);
  kvd::internal::StateHashRequest request;
  request.set_to_member_id(round->unasked.front().first);
  request.set_revision(round->revision);
  const auto answered = [this, round](const absl::StatusOr<std::string>& answer) {
    kvd::internal::StateHashResponse message;
    if (answer.ok() && ParseFromPeer(*answer, message)) {
      round->answers[round->unasked.front().first] = FromMessage(message);
    }
    round->unasked.erase(round->unasked.begin());
    AskNext(round);
  };
  context_.network.Call(round->unasked.front().second, kStateHashCall, request.SerializeAsString(),
                        round->timeout, OnLoop(context_.handle, answered));
}

void StateCheck::Evaluate(const Round& round) {
  const std::map<MemberId, bool> before = differed_;
  for (const auto& [member, answer] : round.answers) {
    if (AreComparable(answer, round.answers.at(replica_.id()))) differed_.erase(member);
  }
  bool repeat = false;
  for (const MemberId member : DivergentMembers(replica_.id(), round.answers)) {
    MARK("state_check.member_differs");
    const bool outvoted = IsOutvoted(member, round.members, round.answers);
    const auto earlier = before.find(member);
    if (earlier == before.end() || earlier->second != outvoted) {
      differed_[member] = outvoted;
      repeat = true;
    } else if (outvoted) {
      TellOutvoted(round, member);
    } else {
      differed_[member] = false;
      context_.Warn(fmt::format(
          "data corruption: the keys of member {:x} differ from those of the other members at "
          "revision {}; writes are refused while the alarm CORRUPT is raised. Next: compare all "
          "members with \"kvctl endpoint hashkv --cluster\", because this one may be right; if no "
          "majority has the same hash, restore a backup",
          member, round.revision));
      Raise(member);
    }
  }
  repeat ? context_.After(context_.config.tick, [this] { Begin(); }) : BeginLater(round.pause);
}

// Tells `member` that its state has diverged. If the call fails, a later check repeats it.
void StateCheck::TellOutvoted(const Round& round, MemberId member) {
  context_.Warn(
      fmt::format("data corruption: the keys of member {:x} differ from those of a majority at "
                  "revision {}; that member counts as damaged",
                  member, round.revision));
  if (member == replica_.id()) return OnOutvoted(round.answers.at(member));
  kvd::internal::StateHashRequest request;
  request.set_to_member_id(member);
  *request.mutable_outvoted() = ToMessage(round.answers.at(member));
  const MemberRecord record = RecordOf(round.members, member).value_or(MemberRecord());
  for (const std::string& url : record.peer_urls) {
    context_.network.Call(url, kStateHashCall, request.SerializeAsString(), kCallTimeout,
                          [](const absl::StatusOr<std::string>&) {});
  }
}

void StateCheck::OnOutvoted(const StateHash& hash) {
  if (hash != own_ || hashed_.lock() != machine_.database()) return;
  MARK("state_check.member_is_outvoted");
  machine_.options().damage->Report(
      StateDamage::Kind::kDiverged,
      fmt::format("its keys differ from those of a majority of the voters at revision {}",
                  hash.revision));
}

void StateCheck::Raise(MemberId member) {
  const RaisedAlarm raised{.type = etcdserverpb::CORRUPT, .member = member};
  if (machine_.maintenance().Raised(raised)) return;
  // No retry: the next check finds the difference again.
  replica_.Propose(RaiseAlarmCommand(raised), kRaiseTimeout, [](const ProposalResult&) {});
}

}  // namespace kv
