#include "server/api/services/cluster/member_changes.h"

#include <algorithm>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "base/url.h"
#include "server/api/rpc/errors.h"

namespace kv::api {
namespace {

std::pair<std::string, MemberId> FirstUrlAndId(const ApiMember& member) {
  return {member.record.peer_urls.empty() ? "" : member.record.peer_urls.front(), member.id};
}

const ApiMember* Find(const std::vector<ApiMember>& members, MemberId id) {
  const auto at = std::ranges::find(members, id, &ApiMember::id);
  return at == members.end() ? nullptr : &*at;
}

// Whether a member other than `excluded` has one of the URLs.
bool IsTaken(const std::vector<ApiMember>& members, MemberId excluded,
             const std::vector<std::string>& urls) {
  return std::ranges::any_of(members, [&](const ApiMember& member) {
    return member.id != excluded &&
           std::ranges::find_first_of(urls, member.record.peer_urls) != urls.end();
  });
}

// The number of voters, and how many of them have ever started.
struct Voters {
  size_t all = 0;
  size_t started = 0;
  bool StartedQuorum() const { return started >= all / 2 + 1; }
};
Voters CountVoters(const std::vector<ApiMember>& members, MemberId excluded) {
  Voters voters;
  for (const ApiMember& member : members) {
    if (member.learner || member.id == excluded) continue;
    ++voters.all;
    if (member.started()) ++voters.started;
  }
  return voters;
}

raft::MemberChange ChangeOf(const raft::Members& members, raft::MemberTarget target,
                            raft::MemberGuard guard) {
  raft::MemberChange change;
  change.targets.push_back(std::move(target));
  change.from = members;
  change.guard = guard;
  return change;
}

// As in etcd, a peer URL must not have a path, not even "/".
bool IsPeerUrl(std::string_view text) {
  const absl::StatusOr<Url> url = ParseUrlOrSocket(text);
  return url.ok() && url->scheme != Url::Scheme::kNone && !text.ends_with('/');
}

}  // namespace

std::vector<ApiMember> ApiMembers(const raft::Members& members) {
  std::vector<ApiMember> shown;
  for (const MemberId id : members.All()) {
    ApiMember& member = shown.emplace_back();
    member.id = id;
    member.record = RecordOf(members, id).value_or(MemberRecord());
    member.learner = members.IsLearner(id) && !member.record.joins_as_voter;
  }
  std::ranges::sort(shown, {}, FirstUrlAndId);
  return shown;
}

absl::StatusOr<raft::MemberChange> PlanAdd(const raft::Members& members, const NewMember& added,
                                           size_t learners_max) {
  const std::vector<ApiMember> shown = ApiMembers(members);
  if (!added.learner) {
    // The voters that have started must still form a quorum once the new one is counted.
    Voters voters = CountVoters(shown, /*excluded=*/0);
    ++voters.all;
    // A cluster of one may always grow to two.
    const bool grows_to_two = voters.started == 1 && voters.all == 2;
    if (!grows_to_two && !voters.StartedQuorum()) return ToStatus(Error::kMemberNotEnoughStarted);
  }
  if (IsTaken(shown, /*excluded=*/0, added.peer_urls)) return ToStatus(Error::kPeerUrlExists);
  const auto learners = static_cast<size_t>(std::ranges::count_if(
      shown, [](const ApiMember& member) { return member.learner && !member.record.standby; }));
  if (added.learner && learners >= learners_max) return ToStatus(Error::kTooManyLearners);
  MemberRecord record;
  record.peer_urls = added.peer_urls;
  record.joins_as_voter = !added.learner;
  // A new voter also starts as a learner, and is promoted once it has caught up.
  return ChangeOf(members,
                  {.id = added.id, .role = raft::TargetRole::kLearner, .record = Encode(record)},
                  raft::MemberGuard::kAllActive);
}

absl::StatusOr<raft::MemberChange> PlanRemove(const raft::Members& members, MemberId id) {
  const std::vector<ApiMember> shown = ApiMembers(members);
  const ApiMember* removed = Find(shown, id);
  if (removed == nullptr) return ToStatus(Error::kMemberNotFound);
  const bool rest_has_quorum = removed->learner || CountVoters(shown, id).StartedQuorum();
  if (!rest_has_quorum) return ToStatus(Error::kMemberNotEnoughStarted);
  const raft::MemberGuard guard =
      members.IsVoter(id) ? raft::MemberGuard::kQuorumActive : raft::MemberGuard::kNone;
  return ChangeOf(members, {.id = id, .role = raft::TargetRole::kRemoved, .record = std::nullopt},
                  guard);
}

absl::StatusOr<raft::MemberChange> PlanUpdate(const raft::Members& members, MemberId id,
                                              std::vector<std::string> peer_urls) {
  const std::vector<ApiMember> shown = ApiMembers(members);
  const ApiMember* member = Find(shown, id);
  if (member == nullptr) return ToStatus(Error::kMemberNotFound);
  if (IsTaken(shown, id, peer_urls)) return ToStatus(Error::kPeerUrlExists);
  MemberRecord record = member->record;
  ASSIGN_OR_RETURN(record.peer_urls, CheckPeerUrls(std::move(peer_urls)));
  return ChangeOf(
      members,
      {.id = id,
       .role = members.IsVoter(id) ? raft::TargetRole::kVoter : raft::TargetRole::kLearner,
       .record = Encode(record)},
      raft::MemberGuard::kNone);
}

absl::StatusOr<raft::MemberChange> PlanPromote(const raft::Members& members, MemberId id) {
  const std::vector<ApiMember> shown = ApiMembers(members);
  const ApiMember* member = Find(shown, id);
  if (member == nullptr) return ToStatus(Error::kMemberNotFound);
  if (!member->learner) return ToStatus(Error::kMemberNotLearner);
  if (!member->started()) return ToStatus(Error::kLearnerNotReady);
  Voters voters = CountVoters(shown, id);
  ++voters.all;
  ++voters.started;
  if (!voters.StartedQuorum()) return ToStatus(Error::kMemberNotEnoughStarted);
  return ChangeOf(members, {.id = id, .role = raft::TargetRole::kVoter, .record = std::nullopt},
                  raft::MemberGuard::kCaughtUp);
}

absl::StatusOr<std::vector<std::string>> CheckPeerUrls(std::vector<std::string> urls) {
  if (urls.empty()) return ToStatus(Error::kMemberBadUrls);
  for (std::string& url : urls) {
    url.erase(0, url.find_first_not_of(" \t\r\n"));
    url.erase(url.find_last_not_of(" \t\r\n") + 1);
    if (!IsPeerUrl(url)) return ToStatus(Error::kMemberBadUrls);
  }
  std::ranges::sort(urls);
  return urls;
}

}  // namespace kv::api
