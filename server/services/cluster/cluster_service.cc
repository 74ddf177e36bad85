#include "server/services/cluster/cluster_service.h"

#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/mark.h"
#include "base/status.h"
#include "server/kv/kv_machine.h"
#include "server/raft/describe.h"
#include "server/rpc/errors.h"
#include "server/services/cluster/member_changes.h"
#include "server/services/common/answers.h"

namespace kv::api {
namespace {

using etcdserverpb::Member;
using etcdserverpb::MemberAddRequest;
using etcdserverpb::MemberAddResponse;
using etcdserverpb::MemberListRequest;
using etcdserverpb::MemberListResponse;
using etcdserverpb::MemberPromoteRequest;
using etcdserverpb::MemberPromoteResponse;
using etcdserverpb::MemberRemoveRequest;
using etcdserverpb::MemberRemoveResponse;
using etcdserverpb::MemberUpdateRequest;
using etcdserverpb::MemberUpdateResponse;

// Before a retry, if another change of the members is in progress.
constexpr absl::Duration kRetryDelay = absl::Milliseconds(20);

void Fill(const ShownMember& shown, Member* member) {
  member->set_id(shown.id);
  member->set_islearner(shown.learner);
  member->set_name(shown.record.name);
  for (const std::string& url : shown.record.peer_urls) member->add_peerurls(url);
  for (const std::string& url : shown.record.client_urls) member->add_clienturls(url);
}

// A response with all members. Its header has no revision, as etcd's.
template <typename Response>
Response AnswerWith(const ServiceContext& context, const raft::Members& members,
                    Response response = {}) {
  context.FillHeader(response.mutable_header());
  for (const ShownMember& shown : ShownMembers(members)) Fill(shown, response.add_members());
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
      return MakeStatus(absl::StatusCode::kFailedPrecondition, "etcdserver: {}",
                        raft::Describe(refusal));
    default:
      // Other changes or elections prevented this change until its deadline. Nothing was changed.
      return ToStatus(Error::kTimeout);
  }
}

// One change of the members: reads the current members, plans the change, and proposes it for
// exactly these members. Starts again if another change was faster.
class MembersCall : public std::enable_shared_from_this<MembersCall> {
 public:
  using Plan = std::function<absl::StatusOr<raft::MemberChange>(const raft::Members&)>;

  MembersCall(ServiceContext* context, const Call& call, Plan plan, Done<raft::Members> done)
      : context_(context),
        call_(call),
        until_(context->runtime().Uptime() + context->TimeFor(call)),
        plan_(std::move(plan)),
        done_(std::move(done)) {}

  void Begin() {
    call_.deadline = until_ - context_->runtime().Uptime();
    if (context_->stopping()) return std::move(done_)(api::ToStatus(Error::kStopped));
    if (call_.deadline <= absl::ZeroDuration()) {
      return std::move(done_)(api::ToStatus(Error::kTimeout));
    }
    context_->Read(call_, [self = shared_from_this()](absl::Status read) {
      if (!read.ok()) return std::move(self->done_)(std::move(read));
      self->Propose();
    });
  }

 private:
  void Propose() {
    // This member may have been behind when it admitted the call.
    absl::Status allowed = context_->PermissionsOf(call_.principal).CheckRoot();
    if (!allowed.ok()) return std::move(done_)(std::move(allowed));
    const raft::Members members = context_->machine().members();
    if (members.IsJoint()) {
      MARK("members.asked_while_joint");
      return Again();
    }
    absl::StatusOr<raft::MemberChange> change = plan_(members);
    if (!change.ok()) return std::move(done_)(change.status());
    context_->replica().ChangeMembers(
        *std::move(change), until_ - context_->runtime().Uptime(),
        [self = shared_from_this()](MembersResult result) { self->OnChanged(std::move(result)); });
  }

  void OnChanged(MembersResult result) {
    if (result.error == ReplicaError::kNone) {
      return std::move(done_)(std::move(result.members));
    }
    if (result.error != ReplicaError::kNotAccepted) {
      return std::move(done_)(api::ToStatus(result.error));
    }
    if (result.refusal == raft::ChangeRefusal::kMoved) {
      MARK("members.somebody_was_faster");
      return Again();
    }
    std::move(done_)(StatusOfRefusal(result.refusal));
  }

  void Again() {
    context_->After(kRetryDelay, [self = shared_from_this()] { self->Begin(); });
  }

  ServiceContext* const context_;
  Call call_;
  const absl::Duration until_;
  const Plan plan_;
  Done<raft::Members> done_;
};

// Changes the members, and responds with `response` and the new list.
template <typename Response>
void ChangeAndList(ServiceContext* context, const Call& call, MembersCall::Plan plan,
                   Done<Response> done, Response response = {}) {
  const auto list = [=](const raft::Members& members) {
    return AnswerWith(*context, members, response);
  };
  std::make_shared<MembersCall>(context, call, std::move(plan),
                                Mapped<raft::Members>(std::move(done), list))
      ->Begin();
}

}  // namespace

void ClusterService::MemberList(const Call& call, MemberListRequest request,
                                Done<MemberListResponse> done) {
  context_->Read(
      call, !request.linearizable(),
      [context = context_, done = std::move(done)](absl::Status status) mutable {
        if (!status.ok()) return std::move(done)(std::move(status));
        std::move(done)(AnswerWith<MemberListResponse>(*context, context->machine().members()));
      });
}

void ClusterService::MemberAdd(const Call& call, MemberAddRequest request,
                               Done<MemberAddResponse> done) {
  auto urls = CheckPeerUrls({request.peerurls().begin(), request.peerurls().end()});
  if (!urls.ok()) return std::move(done)(urls.status());
  NewMember added{.peer_urls = *std::move(urls), .learner = request.islearner()};
  while (added.id == 0) added.id = context_->runtime().Random();
  // The response shows the member as requested, because another request may already have removed
  // it.
  MemberAddResponse response;
  Member& told = *response.mutable_member();
  told.set_id(added.id);
  told.mutable_peerurls()->Assign(added.peer_urls.begin(), added.peer_urls.end());
  told.set_islearner(added.learner);
  ChangeAndList<MemberAddResponse>(
      context_, call,
      [added = std::move(added), learners_max = context_->options().learners_max](
          const raft::Members& members) { return PlanAdd(members, added, learners_max); },
      std::move(done), std::move(response));
}

void ClusterService::MemberRemove(const Call& call, MemberRemoveRequest request,
                                  Done<MemberRemoveResponse> done) {
  ChangeAndList<MemberRemoveResponse>(
      context_, call,
      [id = request.id()](const raft::Members& members) { return PlanRemove(members, id); },
      std::move(done));
}

void ClusterService::MemberUpdate(const Call& call, MemberUpdateRequest request,
                                  Done<MemberUpdateResponse> done) {
  ChangeAndList<MemberUpdateResponse>(
      context_, call,
      [id = request.id(),
       urls = std::vector<std::string>(request.peerurls().begin(), request.peerurls().end())](
          const raft::Members& members) { return PlanUpdate(members, id, urls); },
      std::move(done));
}

void ClusterService::MemberPromote(const Call& call, MemberPromoteRequest request,
                                   Done<MemberPromoteResponse> done) {
  ChangeAndList<MemberPromoteResponse>(
      context_, call,
      [id = request.id()](const raft::Members& members) { return PlanPromote(members, id); },
      std::move(done));
}

}  // namespace kv::api
