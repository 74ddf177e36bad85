#include "server/member/state_check.h"

#include <fmt/format.h>

#include <algorithm>
#include <functional>
#include <utility>

#include "base/coverage.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "proto/internal/parse.h"
#include "server/replica/forward.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr absl::Duration kCallTimeout = absl::Seconds(30);
constexpr absl::Duration kCatchUpTimeout = absl::Seconds(1);
constexpr absl::Duration kProposalTimeout = absl::Seconds(10);
// The pause after a check is at least kPauseFactor * hashing time, so hashing uses about 5%.
constexpr int kPauseFactor = 20;

// Two hashes are comparable if they were taken at the same log index and report the same compacted
// revision.
bool AreComparable(const StateHash& one, const StateHash& other) {
  return one.index() == other.index() && one.compacted() == other.compacted();
}

bool Agree(const StateHash& one, const StateHash& other) {
  return AreComparable(one, other) && one.hash() == other.hash();
}

// How strongly the members support a hash. Stronger support compares greater.
struct Support {
  bool witnessed = false;  // Two members whose states have no common origin report the hash.
  size_t members = 0;      // The number of members that report the hash.
  friend auto operator<=>(const Support&, const Support&) = default;
};

Support SupportOf(const StateHash& hash, const std::map<MemberId, StateHash>& answers) {
  bool witnessed = false;
  std::vector<std::vector<MemberId>> seen;
  for (const auto& [member, answer] : answers) {
    if (!Agree(answer, hash)) continue;
    // A state's origins are the member itself and the members whose snapshots it was copied from.
    // The hash is witnessed if two agreeing members have no origin in common.
    std::vector<MemberId> origins(answer.sources().begin(), answer.sources().end());
    origins.push_back(member);
    for (const auto& other : seen)
      witnessed |= std::ranges::find_first_of(origins, other) == origins.end();
    seen.push_back(std::move(origins));
  }
  return {witnessed, seen.size()};
}

std::map<MemberId, StateHash> WithoutStandbys(const raft::Members& members,
                                              std::map<MemberId, StateHash> answers) {
  std::erase_if(answers, [&](const auto& each) { return IsStandby(members, each.first); });
  return answers;
}

// Returns the members whose hashes have diverged, each mapped to whether a quorum outvotes it.
std::map<MemberId, bool> FindDivergent(MemberId leader, const raft::Members& members,
                                       const std::map<MemberId, StateHash>& answers) {
  const StateHash& own = answers.at(leader);
  std::map<MemberId, StateHash> deciding = WithoutStandbys(members, answers);
  // The leader's hash always counts. The leader may still be listed as a standby if it has not
  // applied its own promotion yet.
  deciding.emplace(leader, own);
  std::map<MemberId, bool> divergent;
  for (const MemberId id : DivergentMembers(leader, deciding))
    divergent[id] = IsOutvoted(id, members, deciding);
  const auto agrees = [&](MemberId id) {
    return answers.contains(id) && Agree(answers.at(id), own);
  };
  // Standbys are checked only if the other members all agree with the leader and form a quorum.
  if (!divergent.empty() || !raft::IsQuorum(members, agrees)) return divergent;
  for (const auto& [id, answer] : answers) {
    if (AreComparable(answer, own) && !agrees(id)) divergent[id] = true;
  }
  return divergent;
}

}  // namespace

std::vector<MemberId> DivergentMembers(MemberId leader,
                                       const std::map<MemberId, StateHash>& answers) {
  const StateHash& own = answers.at(leader);
  StateHash best = own;
  for (const auto& [member, answer] : answers) {
    if (!AreComparable(answer, own)) continue;
    if (SupportOf(answer, answers) > SupportOf(best, answers)) best = answer;
  }
  std::vector<MemberId> differing;
  for (const auto& [member, answer] : answers) {
    if (AreComparable(answer, own) && answer.hash() != best.hash()) differing.push_back(member);
  }
  return differing;
}

bool IsOutvoted(MemberId member, const raft::Members& members,
                const std::map<MemberId, StateHash>& answers) {
  const StateHash& own = answers.at(member);
  bool outvoted = false;
  for (const auto& other : answers) {
    const StateHash& hash = other.second;
    if (hash.version() != own.version()) return false;
    const auto agrees = [&](MemberId id) {
      return answers.contains(id) && Agree(answers.at(id), hash);
    };
    outvoted |= AreComparable(hash, own) && hash.hash() != own.hash() &&
                raft::IsQuorum(members, agrees) && SupportOf(hash, answers).witnessed;
  }
  return outvoted;
}

void StateCheck::Start(absl::Duration interval, absl::Duration retry_pause) {
  interval_ = interval;
  retry_pause_ = retry_pause;
  context_.network.Handle(kStateHashCall, ServeOnLoop(context_.actor.handle(),
                                                      std::bind_front(&StateCheck::Serve, this)));
  context_.network.Handle(
      kStateVerdictCall,
      ServeOnLoop(context_.actor.handle(), std::bind_front(&StateCheck::ServeVerdict, this)));
  Run().Start([](const absl::Status&) {});
}

void StateCheck::Serve(const std::string& request, absl::Duration /*timeout*/,
                       PeerCompletion caller) {
  kvd::internal::StateHashRequest message;
  if (!ParseFromPeer(request, message) || message.to_member_id() != replica_.id()) {
    return caller.Answer(NotFound("the request is for another member"));
  }
  // The leader also uses this RPC to deliver its verdict on an earlier hash.
  if (message.has_outvoted() || message.has_confirmed()) {
    FetchVerdict();
    return caller.Answer(std::string());
  }
  auto answer = [caller = std::move(caller)](const absl::StatusOr<StateHash>& hash) mutable {
    hash.ok() ? caller.Answer(hash->SerializeAsString()) : caller.Answer(hash.status());
  };
  const Index index = message.index();
  if (index <= machine_.applied().index) return Hash(index, std::move(answer));
  // This member is behind. Catch up with a linearizable read, then hash.
  replica_.Read(kCatchUpTimeout, OnLoop(context_.actor.handle(),
                                        [=, this, answer = std::move(answer)](ReadResult) mutable {
                                          Hash(index, std::move(answer));
                                        }));
}

void StateCheck::Hash(Index index, absl::AnyInvocable<void(absl::StatusOr<StateHash>) &&> done) {
  const std::weak_ptr<const Database> state = machine_.backend().database();
  if (machine_.health() != raft::Health::kHealthy) return std::move(done)(CorruptMemberError());
  // `rest` is the state other than the keys (leases, users and quotas), which has no MVCC history.
  const auto rest = machine_.backend().StateAt(index);
  const absl::StatusOr<View> view =
      rest.ok() ? machine_.store().mvcc()->At(rest->revision) : rest.status();
  if (!view.ok()) return std::move(done)(view.status());
  // The view keeps its data alive, even if the machine is destroyed meanwhile.
  const auto compute = [=, version = context_.config.version]() -> absl::StatusOr<StateHash> {
    ASSIGN_OR_RETURN(const uint32_t keys_hash, view->Hash());
    ASSIGN_OR_RETURN(const uint32_t rest_hash, rest->hash());
    ASSIGN_OR_RETURN(const auto row, view->GetMetadata(kSourcesRow));
    StateHash hash;
    hash.set_revision(view->revision());
    hash.set_hash(keys_hash + rest_hash);
    hash.set_version(version);
    hash.set_index(index);
    // Hashes that report different compacted revisions are never compared, which would let a member
    // with a wrong compacted revision escape the check. So report that revision only if a
    // compaction has happened since `index`.
    const Revision compacted = view->applied_state().compacted;
    if (compacted != rest->compacted) hash.set_compacted(compacted);
    ByteReader reader(row ? std::string_view(*row) : "");
    while (reader.ok() && !reader.AtEnd()) hash.add_sources(reader.U64());
    return hash;
  };
  auto hashed = [this, state,
                 done = std::move(done)](const absl::StatusOr<StateHash>& hash) mutable {
    if (!hash.ok()) return std::move(done)(hash.status());
    hashed_state_ = state;
    last_hash_ = hash->SerializeAsString();
    std::move(done)(hash);
  };
  context_.work->Post([compute, then = OnLoop(context_.actor.handle(),
                                              std::move(hashed))]() mutable { then(compute()); });
}

Task<> StateCheck::Run() {
  absl::Duration pause = interval_;
  while (true) {
    co_await context_.Sleep(pause);
    // The hashes cover only the checksums of large values, so every member first verifies its own
    // values against those checksums.
    if (machine_.health() == raft::Health::kHealthy) {
      const auto wanted = [alive = std::weak_ptr(alive_)] { return !alive.expired(); };
      co_await context_.AwaitOnLoop<bool>([&](auto done) {
        context_.work->Post([view = machine_.store().Latest().WithCancel(wanted),
                             done = std::move(done)]() mutable {
          // The result is unused, because the view itself reports any corruption that it finds.
          done(view.CheckValues(View::Values::kNew).ok());
        });
      });
    }
    const absl::StatusOr<absl::Duration> min_pause = co_await Compare();
    pause = std::max(interval_, *min_pause);
  }
}

// On the leader, collects the hash of every member and evaluates the results. It repeats this round
// until it is conclusive, and returns the minimum pause before the next check.
Task<absl::Duration> StateCheck::Compare() {
  while (replica_.leading() && machine_.health() == raft::Health::kHealthy) {
    // In a busy cluster, propose a STATE_CHECK entry, which makes every member keep its state at
    // that index for hashing. An idle cluster needs no entry, because its members are already at
    // one index.
    Index index = machine_.applied().index;
    if (log_grew_) {
      const ProposalResult result = co_await Await<ProposalResult>(
          [&](auto done) { Propose(/*mismatch=*/false, std::move(done)); });
      if (result.error != ReplicaError::kNone) co_return absl::ZeroDuration();
      index = result.position.index;
    }
    const absl::Duration begun = context_.runtime.Uptime();
    const auto own =
        co_await Await<absl::StatusOr<StateHash>>([&](auto done) { Hash(index, std::move(done)); });
    const absl::Duration took = context_.runtime.Uptime() - begun;
    // ABORTED means that the state has moved past `index`, so retry with a STATE_CHECK entry.
    if (absl::IsAborted(own.status()) && !log_grew_) {
      log_grew_ = true;
      continue;
    }
    if (!own.ok()) {
      context_.Warn(fmt::format("cannot compute the state hash: reason={}", Message(own.status())));
      co_return kPauseFactor* took;
    }
    // Ask the other members for their hashes one at a time, with the standbys last.
    Round round{own->revision(), machine_.members(), {{replica_.id(), *own}}};
    std::vector<MemberId> ids = round.members.All();
    std::ranges::sort(ids, {},
                      [&](MemberId id) { return std::pair(IsStandby(round.members, id), id); });
    kvd::internal::StateHashRequest request;
    request.set_index(index);
    for (const MemberId id : ids) {
      request.set_to_member_id(id);
      const MemberRecord record = RecordOf(round.members, id).value_or(MemberRecord());
      for (const std::string& url : record.peer_urls) {
        // Skip a member that has not joined yet or has already answered.
        if (record.node_uuid.empty() || round.answers.contains(id)) break;
        const auto answer =
            co_await context_.AwaitOnLoop<absl::StatusOr<std::string>>([&](auto done) {
              context_.network.Call(url, kStateHashCall, request.SerializeAsString(),
                                    kCallTimeout + 2 * took, std::move(done));
            });
        if (const auto hash = ParseAnswer<StateHash>(answer)) round.answers[id] = *hash;
      }
    }
    // If the log grew during a round that had no STATE_CHECK entry, some members' hashes may be
    // missing, so repeat the round with one.
    const bool had_check_entry = log_grew_;
    log_grew_ = replica_.Status().last.index != index;
    if (log_grew_ && !had_check_entry) continue;
    if (!Evaluate(round)) co_return kPauseFactor* took;
    co_await context_.Sleep(retry_pause_);
  }
  differed_.clear();
  co_return absl::ZeroDuration();
}

void StateCheck::Propose(bool mismatch, Replica::ProposalDone done) {
  kvd::internal::StateCheck body;
  body.set_mismatch(mismatch);
  auto then = [done = std::move(done)](const ProposalResult& result) mutable {
    std::move(done)(result);
  };
  replica_.Propose(
      EncodeCommand(kvd::internal::STATE_CHECK, body.SerializeAsString(), kFullHashVersion),
      kProposalTimeout, OnLoop(context_.actor.handle(), std::move(then)),
      Replica::Route::kThisLeader);
}

bool StateCheck::Evaluate(const Round& round) {
  const std::map<MemberId, bool> before = differed_;
  for (const auto& [member, answer] : round.answers) {
    if (AreComparable(answer, round.answers.at(replica_.id()))) differed_.erase(member);
  }
  ConfirmSources(round);
  bool repeat = false;
  for (const auto& each : FindDivergent(replica_.id(), round.members, round.answers)) {
    COVER("state_check.member_differs");
    const MemberId member = each.first;
    const bool outvoted = each.second;
    // Act on a mismatch only when two comparisons in a row have the same outcome.
    const auto earlier = before.find(member);
    if (earlier == before.end() || earlier->second != outvoted) {
      differed_[member] = outvoted;
      repeat = true;
    } else if (outvoted) {
      context_.Warn(
          fmt::format("data corruption: the data of member {:x} differs from that of a majority at "
                      "revision {}; marking that member as corrupt",
                      member, round.revision));
      // Record the mismatch first, because an outvoted leader can propose nothing.
      Propose(/*mismatch=*/true,
              [=, this](const auto&) { SendVerdict(round, member, Verdict::kOutvoted); });
    } else {
      differed_[member] = false;
      context_.Warn(
          fmt::format("data corruption: the keys, leases, users or quotas of member {:x} differ "
                      "from those of other members at revision {}; writes are rejected while the "
                      "CORRUPT alarm is active. That member may be the only correct one. Next: run "
                      "\"kvctl status\"; you may have to restore a backup",
                      member, round.revision));
      RaiseCorruptAlarm(member);
    }
  }
  return repeat;
}

// Tells each member whose state was copied from a snapshot that the copy is confirmed, provided
// that its hash is witnessed or unanimous. That member then forgets where its state came from.
void StateCheck::ConfirmSources(const Round& round) {
  const auto counts = [&](MemberId id) { return !IsStandby(round.members, id); };
  const auto all = static_cast<size_t>(std::ranges::count_if(round.members.All(), counts));
  const auto deciding = WithoutStandbys(round.members, round.answers);
  for (const auto& [member, answer] : round.answers) {
    const Support support = SupportOf(answer, deciding);
    if (!answer.sources().empty() && (support.witnessed || support.members == all))
      SendVerdict(round, member, Verdict::kConfirmed);
  }
}

// A failed RPC is not retried, because a later check sends the verdict again.
void StateCheck::SendVerdict(const Round& round, MemberId member, Verdict verdict) {
  if (member == replica_.id()) return OnVerdict(round.answers.at(member), verdict);
  kvd::internal::StateHashRequest request;
  request.set_to_member_id(member);
  *(verdict == Verdict::kOutvoted ? request.mutable_outvoted() : request.mutable_confirmed()) =
      round.answers.at(member);
  verdicts_[member] = request.SerializeAsString();
  const MemberRecord record = RecordOf(round.members, member).value_or(MemberRecord());
  for (const std::string& url : record.peer_urls) {
    context_.network.Call(url, kStateHashCall, verdicts_[member], kCallTimeout,
                          [](const absl::StatusOr<std::string>&) {});
  }
}

// Any peer could have announced a verdict, so this asks the leader for the real one and acts on the
// answer.
void StateCheck::FetchVerdict() {
  const MemberId leader = replica_.leader();
  const std::optional<MemberRecord> record = RecordOf(replica_.Status().core.members, leader);
  if (!record || leader == replica_.id()) return;
  const auto answered = [this](const absl::StatusOr<std::string>& answer) {
    kvd::internal::StateHashRequest verdict;
    if (!answer.ok() || !ParseFromPeer(*answer, verdict)) return;
    if (verdict.has_outvoted()) OnVerdict(verdict.outvoted(), Verdict::kOutvoted);
    if (verdict.has_confirmed()) OnVerdict(verdict.confirmed(), Verdict::kConfirmed);
  };
  kvd::internal::StateHashRequest request;
  request.set_to_member_id(replica_.id());
  for (const std::string& url : record->peer_urls) {
    context_.network.Call(url, kStateVerdictCall, request.SerializeAsString(), kCallTimeout,
                          OnLoop(context_.actor.handle(), answered));
  }
}

void StateCheck::ServeVerdict(const std::string& request, absl::Duration /*timeout*/,
                              PeerCompletion caller) {
  kvd::internal::StateHashRequest message;
  const bool exists = ParseFromPeer(request, message) && verdicts_.contains(message.to_member_id());
  caller.Answer(exists ? verdicts_.at(message.to_member_id()) : std::string());
}

void StateCheck::OnVerdict(const StateHash& hash, Verdict verdict) {
  // Ignore a stale verdict: it is not about this member's latest hash, or a snapshot has since
  // replaced the database.
  if (hash.SerializeAsString() != last_hash_ ||
      hashed_state_.lock() != machine_.backend().database())
    return;
  if (verdict == Verdict::kConfirmed)
    return machine_.backend().ForgetSources(hashed_state_.lock().get());
  COVER("state_check.member_is_outvoted");
  machine_.options().corruption->Report(
      StateCorruption::Kind::kDiverged,
      {fmt::format("its data differs from that of a majority of the voters at revision {}",
                   hash.revision()),
       DiskErrorType::kCorrupt});
}

void StateCheck::RaiseCorruptAlarm(MemberId member) {
  if (HasAlarm(*machine_.store().maintenance(), etcdserverpb::CORRUPT, member)) return;
  // Failed proposals are not retried, because the next check will find the mismatch again.
  replica_.Propose(RaiseAlarmCommand(etcdserverpb::CORRUPT, member), kProposalTimeout,
                   [](const ProposalResult&) {});
  Propose(/*mismatch=*/true, [](const ProposalResult&) {});
}

}  // namespace kv
