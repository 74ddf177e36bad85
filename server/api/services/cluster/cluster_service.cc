#include "server/api/services/cluster/cluster_service.h"

#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "base/coverage.h"
#include "base/status.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/cluster/member_changes.h"
#include "server/raft/members.h"

namespace kv::api {
namespace {

// The retry delay while another membership change is in progress.
constexpr absl::Duration kRetryDelay = absl::Milliseconds(20);

void Fill(const ApiMember& shown, etcdserverpb::Member* member) {
  member->set_id(shown.id);
  member->set_islearner(shown.learner);
  member->set_name(shown.record.name);
  for (const std::string& url : shown.record.peer_urls) member->add_peerurls(url);
  for (const std::string& url : shown.record.client_urls) member->add_clienturls(url);
}

// Returns a response that lists all members. As in etcd, its header has no revision.
template <typename Response>
Response AnswerWith(const ServiceContext& context, const raft::Members& members) {
  Response response;
  context.FillHeader(response.mutable_header());
  for (const ApiMember& shown : ApiMembers(members)) Fill(shown, response.add_members());
  return response;
}

absl::Status StatusOfRefusal(raft::ChangeRefusal refusal) {
  switch (refusal) {
    case raft::ChangeRefusal::kInactive:
      return ToStatus(Error::kUnhealthy);
    case raft::ChangeRefusal::kNotCaughtUp:
      return ToStatus(Error::kLearnerNotReady);
    case raft::ChangeRefusal::kUnknownMember:
    case raft::ChangeRefusal::kWasRemoved:
      return ToStatus(Error::kMemberNotFound);
    case raft::ChangeRefusal::kNoVoter:
      return ToStatus(Error::kMemberNotEnoughStarted);
    case raft::ChangeRefusal::kTooMany:
    case raft::ChangeRefusal::kInvalid:
      return FailedPrecondition("etcdserver: {}", raft::Describe(refusal));
    default:
      // Other changes or elections prevented this change until its deadline. Nothing was changed.
      return ToStatus(Error::kTimeout);
  }
}

}  // namespace

// Runs `plan` on the current membership and proposes the change. Retries if a concurrent request
// changed the membership first. Returns the new membership.
Task<raft::Members> ClusterService::Change(Call call, Plan plan) {
  const absl::Duration deadline = parts_.runtime.Uptime() + parts_.context.TimeoutFor(call);
  while (true) {
    call.timeout = deadline - parts_.runtime.Uptime();
    if (parts_.context.stopping()) co_return ToStatus(Error::kStopped);
    if (call.timeout <= absl::ZeroDuration()) co_return ToStatus(Error::kTimeout);
    CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call, Need::kRoot));
    const raft::Members members = parts_.store.members();
    // If another change is still in its joint consensus phase, just wait and retry.
    if (members.IsJoint()) {
      COVER("members.asked_while_joint");
    } else {
      CO_ASSIGN_OR_RETURN(const raft::MemberChange change, plan(members));
      const MembersResult result = co_await Await<MembersResult>([&](auto done) {
        parts_.replica.ChangeMembers(change, deadline - parts_.runtime.Uptime(), std::move(done));
      });
      if (result.error == ReplicaError::kNone) co_return result.members;
      if (result.error != ReplicaError::kNotAccepted) co_return ToStatus(result.error);
      if (result.refusal != raft::ChangeRefusal::kConfigChanged)
        co_return StatusOfRefusal(result.refusal);
      COVER("members.somebody_was_faster");
    }
    co_await Await<bool>([&](auto wake) {
      parts_.context.After(kRetryDelay, std::bind_front(std::move(wake), true));
    });
  }
}

Task<etcdserverpb::MemberListResponse> ClusterService::MemberList(
    const Call& call, etcdserverpb::MemberListRequest request) {
  if (request.linearizable()) CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
  co_return AnswerWith<etcdserverpb::MemberListResponse>(parts_.context, parts_.store.members());
}

Task<etcdserverpb::MemberAddResponse> ClusterService::MemberAdd(
    const Call& call, etcdserverpb::MemberAddRequest request) {
  NewMember added{.learner = request.islearner()};
  CO_ASSIGN_OR_RETURN(added.peer_urls,
                      CheckPeerUrls({request.peerurls().begin(), request.peerurls().end()}));
  while (added.id == 0) added.id = parts_.runtime.Random();
  const auto plan = [&](auto& old) { return PlanAdd(old, added, parts_.options.learners_max); };
  CO_ASSIGN_OR_RETURN(const raft::Members members, co_await Change(call, plan));
  auto response = AnswerWith<etcdserverpb::MemberAddResponse>(parts_.context, members);
  // Fill `member` from the request, because a concurrent request may already have removed the new
  // member from `members`.
  etcdserverpb::Member& member = *response.mutable_member();
  member.set_id(added.id);
  member.mutable_peerurls()->Assign(added.peer_urls.begin(), added.peer_urls.end());
  member.set_islearner(added.learner);
  co_return response;
}

Task<etcdserverpb::MemberRemoveResponse> ClusterService::MemberRemove(
    const Call& call, etcdserverpb::MemberRemoveRequest request) {
  const auto plan = [&](auto& old) { return PlanRemove(old, request.id()); };
  CO_ASSIGN_OR_RETURN(const raft::Members members, co_await Change(call, plan));
  co_return AnswerWith<etcdserverpb::MemberRemoveResponse>(parts_.context, members);
}

Task<etcdserverpb::MemberUpdateResponse> ClusterService::MemberUpdate(
    const Call& call, etcdserverpb::MemberUpdateRequest request) {
  const std::vector<std::string> urls(request.peerurls().begin(), request.peerurls().end());
  const auto plan = [&](auto& old) { return PlanUpdate(old, request.id(), urls); };
  CO_ASSIGN_OR_RETURN(const raft::Members members, co_await Change(call, plan));
  co_return AnswerWith<etcdserverpb::MemberUpdateResponse>(parts_.context, members);
}

Task<etcdserverpb::MemberPromoteResponse> ClusterService::MemberPromote(
    const Call& call, etcdserverpb::MemberPromoteRequest request) {
  const auto plan = [&](auto& old) { return PlanPromote(old, request.id()); };
  CO_ASSIGN_OR_RETURN(const raft::Members members, co_await Change(call, plan));
  co_return AnswerWith<etcdserverpb::MemberPromoteResponse>(parts_.context, members);
}

}  // namespace kv::api
