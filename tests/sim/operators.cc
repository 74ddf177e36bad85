#include "tests/sim/operators.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <set>
#include <utility>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/replica/forward.h"
#include "tests/sim/swarm.h"

namespace kv::sim {
namespace {

using MemberKind = MemberRequest::Kind;

// Error texts that etcd defines.
constexpr std::string_view kNotFound = "etcdserver: member not found";
constexpr std::string_view kUrlExists = "etcdserver: Peer URLs already exists";
constexpr std::string_view kNotEnough =
    "etcdserver: re-configuration failed due to not enough started members";
constexpr std::string_view kNotLearner = "etcdserver: can only promote a learner member";
constexpr std::string_view kNotInSync =
    "etcdserver: can only promote a learner member which is in sync with leader";
constexpr std::string_view kTooManyLearners = "etcdserver: too many learner members in cluster";
constexpr std::string_view kUnhealthy = "etcdserver: unhealthy cluster";
constexpr std::string_view kOfALearner = "etcdserver: rpc not supported for learner";

constexpr std::string_view kRefusals[] = {kNotFound,  kUrlExists,       kNotEnough, kNotLearner,
                                          kNotInSync, kTooManyLearners, kUnhealthy, kOfALearner};

bool IsAdd(MemberKind kind) {
  return kind == MemberKind::kAddLearner || kind == MemberKind::kAddVoter;
}

std::vector<ListedMember> ListedIn(const raft::Members& members) {
  std::vector<ListedMember> listed;
  for (const MemberId id : members.All()) {
    const MemberRecord record = RecordOf(members, id).value_or(MemberRecord());
    listed.push_back({.id = id,
                      .learner = members.IsLearner(id) && !record.joins_as_voter,
                      .started = !record.name.empty(),
                      .urls = record.peer_urls});
  }
  return listed;
}

const ListedMember* Find(const std::vector<ListedMember>& members, MemberId id) {
  const auto at = std::ranges::find(members, id, &ListedMember::id);
  return at == members.end() ? nullptr : &*at;
}

bool ListensAtAny(const ListedMember& member, const std::vector<std::string>& urls) {
  return std::ranges::find_first_of(member.urls, urls) != member.urls.end();
}

// Whether a majority of the voters after the change has been started at least once.
bool EnoughStarted(const std::vector<ListedMember>& members, MemberId without, int more,
                   int started) {
  int all = more;
  for (const ListedMember& member : members) {
    if (member.learner || member.id == without) continue;
    ++all;
    started += member.started ? 1 : 0;
  }
  return started > all / 2;
}

// The errors that these members justify, no matter which of them respond.
std::set<std::string_view> ReasonsIn(const std::vector<ListedMember>& members,
                                     const MemberRequest& request) {
  std::set<std::string_view> reasons;
  const ListedMember* member = Find(members, request.member);
  if (!IsAdd(request.kind) && member == nullptr) return {kNotFound};
  const bool taken = std::ranges::any_of(members, [&](const ListedMember& other) {
    return other.id != request.member && ListensAtAny(other, request.urls);
  });
  switch (request.kind) {
    case MemberKind::kAddLearner: {
      const auto learners = std::ranges::count_if(members, &ListedMember::learner);
      if (static_cast<size_t>(learners) >= kLearnersMax) reasons.insert(kTooManyLearners);
      if (taken) reasons.insert(kUrlExists);
      break;
    }
    case MemberKind::kAddVoter: {
      // A single voter may always be joined by a second one.
      const auto voters = std::ranges::count(members, false, &ListedMember::learner);
      if (voters != 1 && !EnoughStarted(members, 0, 1, 0)) reasons.insert(kNotEnough);
      if (taken) reasons.insert(kUrlExists);
      break;
    }
    case MemberKind::kPromote:
      if (!member->learner) return {kNotLearner};
      if (!member->started) reasons.insert(kNotInSync);
      if (!EnoughStarted(members, member->id, 1, 1)) reasons.insert(kNotEnough);
      break;
    case MemberKind::kRemove:
      if (!member->learner && !EnoughStarted(members, member->id, 0, 0)) reasons.insert(kNotEnough);
      break;
    case MemberKind::kUpdate:
      if (taken) reasons.insert(kUrlExists);
      break;
  }
  return reasons;
}

// Whether only the leader can judge the refusal: it depends on which members respond, and how far
// they have caught up.
bool DependsOnWhoAnswers(const MemberRequest& request, std::string_view refusal) {
  if (refusal == kNotInSync) return request.kind == MemberKind::kPromote;
  return refusal == kUnhealthy && (IsAdd(request.kind) || request.kind == MemberKind::kRemove);
}

bool HoldsIn(const std::vector<ListedMember>& members, const MemberOperation& operation) {
  const MemberRequest& request = operation.request;
  const ListedMember* member =
      Find(members, IsAdd(request.kind) ? operation.added : request.member);
  if (request.kind == MemberKind::kRemove) return member == nullptr;
  if (member == nullptr) return false;
  if (request.kind == MemberKind::kPromote) return !member->learner;
  if (member->urls != request.urls) return false;
  return !IsAdd(request.kind) || member->learner == (request.kind == MemberKind::kAddLearner);
}

class MemberChecker {
 public:
  MemberChecker(const std::deque<MemberOperation>& operations,
                const std::vector<Configuration>& configurations)
      : operations_(operations) {
    for (const Configuration& configuration : configurations) {
      const raft::Members& members = configuration.members;
      if (members.IsJoint()) continue;
      known_.push_back({configuration.since, ListedIn(members)});
      for (const ListedMember& member : known_.back().members) {
        if (members.IsVoter(member.id) && !member.started) votes_unstarted_ = member.id;
      }
    }
  }

  std::optional<std::string> CheckAnswers() const {
    for (const MemberOperation& operation : operations_) {
      if (operation.done() && !WasDone(operation)) {
        return Where(operation) + " succeeded, but no configuration shows its result";
      }
      if (operation.refused() && !WasRefusable(operation)) {
        return fmt::format("{} was refused with \"{}\", but no configuration justifies that",
                           Where(operation), operation.refusal);
      }
    }
    return std::nullopt;
  }

  std::optional<std::string> CheckConfigurations() const {
    if (votes_unstarted_ != 0) {
      return fmt::format("member {:x} is a voter but was never started", votes_unstarted_);
    }
    for (size_t i = 0; i < known_.size(); ++i) {
      const std::vector<ListedMember>& members = known_[i].members;
      const auto learners = std::ranges::count_if(members, &ListedMember::learner);
      if (static_cast<size_t>(learners) > kLearnersMax) return "the cluster has too many learners";
      std::set<std::string> urls;
      for (const ListedMember& member : members) {
        for (const std::string& url : member.urls) {
          if (!urls.insert(url).second) return "two members have the peer URL " + url;
        }
      }
      if (i == 0) continue;
      if (auto unexplained = CheckStep(known_[i - 1].members, members, known_[i].since)) {
        return unexplained;
      }
    }
    return std::nullopt;
  }

 private:
  struct Known {
    Time since = 0;
    std::vector<ListedMember> members;
  };

  static std::string Where(const MemberOperation& operation) {
    return fmt::format("request \"{}\" of {} ms", Describe(operation.request),
                       operation.invoked / kMillisecond);
  }

  // Whether `are` holds for any configuration that was in force between request and response.
  template <typename Are>
  bool AnyMeanwhile(const MemberOperation& operation, const Are& are) const {
    for (size_t i = 0; i < known_.size() && known_[i].since <= *operation.returned; ++i) {
      const bool over = i + 1 < known_.size() && known_[i + 1].since < operation.invoked;
      if (!over && are(known_[i].members)) return true;
    }
    return false;
  }

  bool WasDone(const MemberOperation& operation) const {
    const bool allowed = AnyMeanwhile(operation, [&](const std::vector<ListedMember>& members) {
      return ReasonsIn(members, operation.request).empty();
    });
    // The response may list later members, if there was another change in between, but no earlier
    // ones.
    bool held = false;
    return allowed && AnyMeanwhile(operation, [&](const std::vector<ListedMember>& members) {
             held = held || HoldsIn(members, operation);
             return held && members == operation.members;
           });
  }

  bool WasRefusable(const MemberOperation& operation) const {
    if (operation.refusal == kOfALearner) return true;  // The learner may not know better.
    return DependsOnWhoAnswers(operation.request, operation.refusal) ||
           AnyMeanwhile(operation, [&](const std::vector<ListedMember>& members) {
             return ReasonsIn(members, operation.request).contains(operation.refusal);
           });
  }

  bool WasAsked(Time until, const std::function<bool(const MemberOperation&)>& is) const {
    return std::ranges::any_of(operations_, [&](const MemberOperation& operation) {
      return operation.invoked <= until && !operation.refused() && is(operation);
    });
  }

  std::optional<std::string> CheckStep(const std::vector<ListedMember>& before,
                                       const std::vector<ListedMember>& after, Time at) const {
    const auto unexplained = [at](MemberId id, std::string_view what) {
      return fmt::format("member {:x} {} at {} ms, but nobody asked for that", id, what,
                         at / kMillisecond);
    };
    for (const ListedMember& member : after) {
      const ListedMember* was = Find(before, member.id);
      if (was == nullptr) {
        const bool asked = WasAsked(at, [&](const MemberOperation& operation) {
          return IsAdd(operation.request.kind) &&
                 (operation.added == 0 || operation.added == member.id) &&
                 HoldsIn(after, {.request = operation.request, .added = member.id});
        });
        if (!asked) return unexplained(member.id, "was added");
        continue;
      }
      const auto named = [&](MemberKind kind) {
        return WasAsked(at, [&](const MemberOperation& operation) {
          return operation.request.kind == kind && operation.request.member == member.id;
        });
      };
      if (was->learner != member.learner && (member.learner || !named(MemberKind::kPromote))) {
        return unexplained(member.id, "changed its role");
      }
      if (was->urls != member.urls && !named(MemberKind::kUpdate)) {
        return unexplained(member.id, "got other peer URLs");
      }
    }
    for (const ListedMember& member : before) {
      if (Find(after, member.id) != nullptr) continue;
      const bool asked = WasAsked(at, [&](const MemberOperation& operation) {
        return operation.request.kind == MemberKind::kRemove &&
               operation.request.member == member.id;
      });
      if (!asked) return unexplained(member.id, "was removed");
    }
    return std::nullopt;
  }

  const std::deque<MemberOperation>& operations_;
  std::vector<Known> known_;
  MemberId votes_unstarted_ = 0;
};

template <typename Response>
void Take(const Response& response, MemberOperation& operation) {
  for (const auto& member : response.members()) {
    operation.members.push_back({.id = member.id(),
                                 .learner = member.islearner(),
                                 .started = !member.name().empty(),
                                 .urls = {member.peerurls().begin(), member.peerurls().end()}});
  }
  std::ranges::sort(operation.members, {}, &ListedMember::id);
  if constexpr (requires { response.member(); }) operation.added = response.member().id();
}

}  // namespace

std::string Describe(const MemberRequest& request) {
  constexpr std::string_view kNames[] = {"add learner", "add voter", "promote", "remove", "update"};
  return fmt::format("{} {:x} {}", kNames[static_cast<size_t>(request.kind)], request.member,
                     fmt::join(request.urls, ","));
}

bool MemberOperation::refused() const {
  return returned && std::ranges::find(kRefusals, refusal) != std::end(kRefusals);
}

std::optional<std::string> CheckMemberOperations(const std::deque<MemberOperation>& operations,
                                                 const std::vector<Configuration>& configurations,
                                                 bool all) {
  const MemberChecker checker(operations, configurations);
  if (auto fault = checker.CheckAnswers()) return fault;
  return all ? checker.CheckConfigurations() : std::nullopt;
}

const MemberOperation& Operators::Ask(Host& host, MemberRequest request, absl::Duration deadline) {
  return Ask(host, std::move(request), deadline, {});
}

const MemberOperation& Operators::Ask(Host& host, MemberRequest request, absl::Duration deadline,
                                      Done done) {
  MemberOperation& operation = operations_.emplace_back();
  operation.request = std::move(request);
  operation.invoked = cluster_->scheduler().now();
  if (cluster_->tracing()) {
    cluster_->Note(&host, "is asked to " + Describe(operation.request));
  }
  const auto answered = [this, &operation, done = std::move(done)](const auto& response) {
    operation.returned = cluster_->scheduler().now();
    if (response.ok()) Take(*response, operation);
    operation.refusal = Message(response.status());
    if (cluster_->tracing()) {
      cluster_->Note(nullptr, fmt::format("\"{}\": {}", Describe(operation.request),
                                          operation.done() ? "done" : operation.refusal));
    }
    if (done) done(operation);
  };
  const MemberRequest& asked = operation.request;
  switch (asked.kind) {
    case MemberKind::kAddLearner:
    case MemberKind::kAddVoter: {
      etcdserverpb::MemberAddRequest add;
      for (const std::string& url : asked.urls) add.add_peerurls(url);
      add.set_islearner(asked.kind == MemberKind::kAddLearner);
      host.port().Ask<etcdserverpb::MemberAddResponse>("/etcdserverpb.Cluster/MemberAdd",
                                                       AsRoot(deadline), add, answered);
      break;
    }
    case MemberKind::kPromote: {
      etcdserverpb::MemberPromoteRequest promote;
      promote.set_id(asked.member);
      host.port().Ask<etcdserverpb::MemberPromoteResponse>("/etcdserverpb.Cluster/MemberPromote",
                                                           AsRoot(deadline), promote, answered);
      break;
    }
    case MemberKind::kRemove: {
      etcdserverpb::MemberRemoveRequest remove;
      remove.set_id(asked.member);
      host.port().Ask<etcdserverpb::MemberRemoveResponse>("/etcdserverpb.Cluster/MemberRemove",
                                                          AsRoot(deadline), remove, answered);
      break;
    }
    case MemberKind::kUpdate: {
      etcdserverpb::MemberUpdateRequest update;
      update.set_id(asked.member);
      for (const std::string& url : asked.urls) update.add_peerurls(url);
      host.port().Ask<etcdserverpb::MemberUpdateResponse>("/etcdserverpb.Cluster/MemberUpdate",
                                                          AsRoot(deadline), update, answered);
      break;
    }
  }
  return operation;
}

const MemberOperation& Operators::Add(Host& host, MemberRequest::Kind kind,
                                      absl::Duration deadline) {
  const Host& added = cluster_->AddJoiner();
  return Ask(host, {.kind = kind, .urls = {added.url}}, deadline,
             [this, number = added.number](const MemberOperation& operation) {
               if (operation.refused()) return;
               Host& joiner = cluster_->host(number);
               joiner.retired = false;
               cluster_->Start(joiner);
             });
}

void Operators::AskAnything(Host& host, absl::Duration deadline) {
  Scheduler& scheduler = cluster_->scheduler();
  const std::deque<Host>& hosts = cluster_->hosts();
  const auto kind = static_cast<MemberKind>(scheduler.Below(5));
  const Host& other = hosts[scheduler.Below(hosts.size())];
  const std::string& url = other.url;
  if (IsAdd(kind)) {
    // Sometimes the URL is taken, or no process will ever start there.
    const bool anywhere = scheduler.Below(5) == 0 || hosts.size() >= kHostsMax;
    anywhere ? Ask(host, {.kind = kind, .urls = {url}}, deadline) : Add(host, kind, deadline);
    return;
  }
  const std::vector<MemberId> members = cluster_->invariants().committed_members().All();
  const uint64_t drawn = scheduler.Below(members.size() + 1);
  // Sometimes the id was never a member.
  MemberRequest request{.kind = kind,
                        .member = drawn < members.size() ? members[drawn] : hosts.front().id + 1};
  if (kind == MemberKind::kUpdate) {
    // A member that has not started yet is known only from its record.
    const Host* named = cluster_->HostOf(request.member);
    const std::optional<MemberRecord> record =
        RecordOf(cluster_->invariants().committed_members(), request.member);
    const bool recorded = record && !record->peer_urls.empty();
    request.urls = {named != nullptr ? named->url : recorded ? record->peer_urls.front() : url};
    // Sometimes add a second URL, taken or unused. Peers use the first one. The URL of a host that
    // has yet to join would rightly lock that host out for good.
    const bool has_yet_to_join = other.joins && other.id == 0;
    if (url > request.urls.front() && !has_yet_to_join) request.urls.push_back(url);
  }
  Ask(host, std::move(request), deadline);
}

}  // namespace kv::sim
