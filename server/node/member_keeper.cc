#include "server/node/member_keeper.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "proto/internal/peer.pb.h"
#include "server/cluster/acknowledged.h"
#include "server/cluster/peer_survey.h"
#include "server/raft/describe.h"
#include "server/replica/forward.h"
#include "server/replica/serve_on_loop.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

// The call by which a follower forwards a join request to the leader.
constexpr char kAdmitCall[] = "admit";
constexpr absl::Duration kAskDeadline = absl::Seconds(3);
constexpr absl::Duration kKeeperDeadline = absl::Seconds(5);
constexpr absl::Duration kLeaderlessMin = absl::Seconds(5);
constexpr absl::Duration kHelloDeadline = absl::Seconds(1);
constexpr absl::Duration kRefusalLogInterval = absl::Seconds(10);
constexpr size_t kLoggedBytesMax = 300;  // Of a text that a stranger has chosen.
// Between two calls of AskWhetherRemoved.
constexpr absl::Duration kAskIntervalLeaderless = absl::Seconds(1);
constexpr absl::Duration kAskInterval = absl::Seconds(30);

absl::Status NotLeading() {
  return MakeStatus(absl::StatusCode::kUnavailable, "this member is not the leader");
}

std::string RetryJoin(std::string sentence) {
  return Encode(cluster::JoinAnswer{
      .kind = cluster::JoinAnswer::Kind::kRetry, .reason = std::move(sentence), .members = {}});
}

template <typename Request>
absl::StatusOr<Request> ParseRequestOfMember(std::string_view bytes) {
  std::optional<Request> request = ParseMessage<Request>(bytes);
  if (request && request->member_id() != 0) return *std::move(request);
  return MakeStatus(absl::StatusCode::kInvalidArgument, "malformed {}",
                    Request::descriptor()->name());
}

std::string LeaveAnswer(bool done, const std::string& why_not = {}, uint64_t cluster_id = 0) {
  pb::LeaveResponse response;
  response.set_done(done);
  response.set_reason(why_not);
  response.set_cluster_id(cluster_id);
  return response.SerializeAsString();
}

std::string PermitAnswer(bool granted, const std::string& why_not) {
  pb::PermitResponse response;
  response.set_granted(granted);
  response.set_reason(why_not);
  return response.SerializeAsString();
}

// Returns a caller that decodes the leader's answer and passes it to `done`. It also calls `done`
// if the loop stops first.
template <typename Response>
PeerCaller DecodeFor(MemberKeeper::Answered done, bool (Response::*yes)() const) {
  return {
      [done = std::move(done), yes](absl::StatusOr<std::string> bytes) mutable {
        // A removed member has left, and may stop.
        if (absl::IsPermissionDenied(bytes.status())) return std::move(done)(std::string());
        if (!bytes.ok()) return std::move(done)(bytes.status());
        const std::optional<Response> answer = ParseMessage<Response>(*bytes);
        if (!answer)
          return std::move(done)(absl::InvalidArgumentError("the leader's answer is malformed"));
        std::move(done)((*answer.*yes)() ? std::string() : answer->reason());
      },
      NotLeading()};
}

std::string_view Reason(const MembersResult& result) {
  return result.error == ReplicaError::kNotAccepted ? raft::Describe(result.refusal)
                                                    : Describe(result.error);
}

cluster::HeldPermit AsHeld(const StopPermit& permit) {
  return {.member = permit.member,
          .boot_epoch = permit.boot_epoch,
          .unknown_reason = permit.unknown_reason};
}

std::optional<cluster::HeldPermit> HeldIn(const KvMachine& machine) {
  const std::optional<StopPermit> permit = machine.maintenance().permit;
  return permit ? std::optional(AsHeld(*permit)) : std::nullopt;
}

}  // namespace

MemberKeeper::MemberKeeper(Parts parts, Options options)
    : parts_(std::move(parts)),
      options_(std::move(options)),
      handle_(std::make_shared<LoopHandle>()) {
  handle_->Open(parts_.loop);
}

MemberKeeper::~MemberKeeper() { handle_->Close(); }

void MemberKeeper::Start() {
  Serve(cluster::kJoinCall, true, &MemberKeeper::OnJoin);
  Serve(kAdmitCall, false, &MemberKeeper::OnAdmit);
  Serve(cluster::kRemovedCall, true, &MemberKeeper::OnAskedWhetherRemoved);
  Serve(cluster::kLeaveCall, false, &MemberKeeper::OnLeave);
  Serve(cluster::kPermitCall, false, &MemberKeeper::OnPermit);
  for (const MemberId other : parts_.machine->members().All()) {
    if (other != parts_.replica->id()) AskWhetherRemoved(other);
  }
}

void MemberKeeper::Serve(const char* method, bool from_anybody,
                         void (MemberKeeper::*serve)(std::string, absl::Duration, BytesCaller)) {
  Network::Serve posted = ServeOnLoop(
      handle_, [this, serve](std::string request, absl::Duration deadline, BytesCaller caller) {
        (this->*serve)(std::move(request), deadline, std::move(caller));
      });
  if (from_anybody) {
    parts_.network->Handle(method, std::move(posted));
  } else {
    parts_.replica->AnswerAsLeader(method, std::move(posted));
  }
}

absl::Duration MemberKeeper::TimeUntil(absl::Duration until) const {
  return std::max(until - parts_.runtime->Uptime(), absl::ZeroDuration());
}

bool MemberKeeper::Leads() {
  const raft::CoreStatus core = parts_.replica->Status().core;
  return reconciler_ && core.role == raft::Role::kLeader && core.term == term_;
}

void MemberKeeper::OnJoin(std::string request, absl::Duration deadline, BytesCaller caller) {
  AskLeader(kAdmitCall, std::move(request), deadline, &MemberKeeper::OnAdmit, std::move(caller));
}

void MemberKeeper::OnAdmit(std::string bytes, absl::Duration deadline, BytesCaller caller) {
  absl::StatusOr<cluster::JoinRequest> request = cluster::DecodeJoinRequest(bytes);
  if (!request.ok()) return caller.Answer(request.status());
  if (!Leads()) return caller.Answer(NotLeading());
  auto joining = std::make_shared<PendingJoin>();
  joining->request = *std::move(request);
  joining->until = parts_.runtime->Uptime() + deadline;
  joining->caller = std::move(caller);
  // A linearizable read, because the decision must see all membership changes so far.
  parts_.replica->Read(deadline, OnLoop(handle_, [this, joining](ReadResult read) {
                         if (read.error == ReplicaError::kNone) return GreetHolders(joining);
                         joining->caller.Answer(MakeStatus(absl::StatusCode::kUnavailable, "{}",
                                                           Describe(read.error)));
                       }));
}

// Checks whether the members that the new disk would replace still answer. They may run although
// the leader has no Raft connection to them.
void MemberKeeper::GreetHolders(const std::shared_ptr<PendingJoin>& joining) {
  std::vector<cluster::Listed> holders;
  for (MemberRecord& holder :
       cluster::HoldersToReplace(parts_.machine->members(), joining->request)) {
    holders.push_back({.name = std::move(holder.name), .peer_urls = std::move(holder.peer_urls)});
  }
  cluster::SurveyPeers(parts_.network, handle_, options_.self, holders, kHelloDeadline,
                       [this, joining](const std::vector<cluster::PeerStatus>& peers) {
                         std::set<std::string> answering;
                         for (const cluster::PeerStatus& holder : peers) {
                           if (holder.node_status.ok())
                             answering.insert(holder.node_status->node_uuid);
                         }
                         Admit(*joining, std::move(answering));
                       });
}

void MemberKeeper::Admit(PendingJoin& joining, std::set<std::string> answering) {
  if (!Leads()) return joining.caller.Answer(NotLeading());
  const raft::Members members = parts_.machine->members();
  cluster::JoinFacts facts{.cluster_version = parts_.machine->cluster_version(),
                           .token_hash = options_.self.token_hash,
                           .counted = parts_.desired != nullptr,
                           .desired = reconciler_->desired(),
                           .activities = reconciler_->activities(),
                           .answering = std::move(answering),
                           .fresh_id = parts_.runtime->Random(),
                           .discovers = options_.discovers};
  cluster::JoinDecision decision =
      cluster::DecideAdmission(options_.reconciler, members, joining.request, facts);
  if (decision.kind == cluster::JoinAnswer::Kind::kGranted) {
    return AddMember(std::move(decision), joining);
  }
  const absl::Duration now = parts_.runtime->Uptime();
  if (decision.kind == cluster::JoinAnswer::Kind::kRefused &&
      now - refusal_logged_ >= kRefusalLogInterval) {
    refusal_logged_ = now;
    parts_.log(fmt::format("refused a process that asked to join: name={:?} reason={:?}",
                           joining.request.name.substr(0, kLoggedBytesMax),
                           decision.reason.substr(0, kLoggedBytesMax)));
  }
  joining.caller.Answer(Encode(cluster::JoinAnswer{
      .kind = decision.kind, .reason = std::move(decision.reason), .members = {}}));
}

void MemberKeeper::AddMember(cluster::JoinDecision decision, PendingJoin& joining) {
  cluster::JoinAnswer granted{.kind = cluster::JoinAnswer::Kind::kGranted,
                              .reason = {},
                              .cluster_id = parts_.replica->cluster_id(),
                              .member_id = decision.member_id,
                              .members = parts_.machine->members()};
  if (!decision.change) return joining.caller.Answer(Encode(granted));
  parts_.log(fmt::format("adding a new member: name={} uuid={} member={:x} version={}",
                         joining.request.name, joining.request.node_uuid, granted.member_id,
                         joining.request.version));
  parts_.replica->ChangeMembers(
      *std::move(decision.change), TimeUntil(joining.until),
      [granted = std::move(granted),
       caller = std::move(joining.caller)](MembersResult result) mutable {
        if (result.error != ReplicaError::kNone) {
          return caller.Answer(RetryJoin(fmt::format("{}", Reason(result))));
        }
        granted.members = std::move(result.members);
        if (!granted.members.IsMember(granted.member_id)) {
          return caller.Answer(RetryJoin("the new member was removed again"));
        }
        caller.Answer(Encode(granted));
      });
}

void MemberKeeper::OnLeave(std::string bytes, absl::Duration, BytesCaller caller) {
  const auto request = ParseRequestOfMember<pb::LeaveRequest>(bytes);
  if (!request.ok()) return caller.Answer(request.status());
  const raft::Members members = parts_.machine->members();
  const MemberId id = request->member_id();
  if (members.IsRemoved(id)) return caller.Answer(LeaveAnswer(true));
  if (!Leads()) return caller.Answer(NotLeading());
  const std::optional<MemberRecord> record = RecordOf(members, id);
  if (!record || record->node_uuid != request->node_uuid()) {
    return caller.Answer(LeaveAnswer(false, "no member has this disk"));
  }
  reconciler_->RequestLeave(parts_.runtime->Uptime(), id);
  ReadCount();
  caller.Answer(LeaveAnswer(false, reconciler_->WhyNotRemoved(id)));
}

void MemberKeeper::OnAskedWhetherRemoved(std::string bytes, absl::Duration, BytesCaller caller) {
  const auto request = ParseRequestOfMember<pb::LeaveRequest>(bytes);
  if (!request.ok()) return caller.Answer(request.status());
  const bool removed = parts_.machine->members().IsRemoved(request->member_id());
  caller.Answer(LeaveAnswer(removed, {}, parts_.replica->cluster_id()));
}

// Asks one other member at a time whether this one was removed while it was down. Only a voter
// would notice it otherwise, when others reject its request for votes; a learner never sends one.
// Members of a cluster that was replaced (force.h) must ask, too, even if they have a leader.
void MemberKeeper::AskWhetherRemoved(const ReplicaStatus& status) {
  const absl::Duration now = parts_.runtime->Uptime();
  const bool leaderless = status.leaderless >= kLeaderlessMin;
  if (now - asked_at_ < (leaderless ? kAskIntervalLeaderless : kAskInterval)) return;
  std::vector<MemberId> others = parts_.machine->members().All();
  std::erase(others, parts_.replica->id());
  if (!others.empty()) AskWhetherRemoved(others[asked_++ % others.size()]);
}

void MemberKeeper::AskWhetherRemoved(MemberId other) {
  const auto record = RecordOf(parts_.machine->members(), other);
  if (removed_ || !record || record->peer_urls.empty()) return;
  asked_at_ = parts_.runtime->Uptime();
  // The question is repeated, so a random choice finds a URL that works.
  const std::vector<std::string>& urls = record->peer_urls;
  parts_.network->Call(urls[parts_.runtime->Random() % urls.size()], cluster::kRemovedCall,
                       OwnLeaveRequest(), kAskDeadline,
                       OnLoop(handle_, [this](const absl::StatusOr<std::string>& bytes) {
                         if (!bytes.ok()) return;
                         const auto answer = ParseMessage<pb::LeaveResponse>(*bytes);
                         if (!answer || !answer->done()) return;
                         removed_ = true;
                         parts_.removed(answer->cluster_id());
                       }));
}

cluster::Permits::Facts MemberKeeper::PermitFacts() const {
  return {.now = parts_.runtime->Uptime(),
          .members = parts_.machine->members(),
          .activities = reconciler_->activities(),
          .held = HeldIn(*parts_.machine)};
}

void MemberKeeper::OnPermit(std::string bytes, absl::Duration deadline, BytesCaller caller) {
  const auto request = ParseRequestOfMember<pb::PermitRequest>(bytes);
  if (!request.ok()) return caller.Answer(request.status());
  Tick();  // Updates which members are active.
  if (!Leads()) return caller.Answer(NotLeading());
  const StopPermit wanted{.member = request->member_id(),
                          .boot_epoch = request->boot_epoch(),
                          .unknown_reason = request->reason() != pb::PermitRequest::RESTART};
  const auto [verdict, why_not] = permits_->DecidePermit(AsHeld(wanted), PermitFacts());
  if (verdict == cluster::Permits::Verdict::kRecord) {
    return NotePermit(wanted, deadline, std::move(caller));
  }
  caller.Answer(PermitAnswer(verdict != cluster::Permits::Verdict::kWait, why_not));
}

void MemberKeeper::NotePermit(const StopPermit& permit, absl::Duration deadline,
                              BytesCaller caller) {
  caller.Otherwise(OutcomeUnknown());
  parts_.replica->Propose(StopPermitCommand(permit, false), deadline,
                          [caller = std::move(caller)](ProposalResult result) mutable {
                            if (result.error != ReplicaError::kNone) {
                              return caller.Answer(MakeStatus(absl::StatusCode::kUnavailable, "{}",
                                                              Describe(result.error)));
                            }
                            const absl::Status& noted = result.reply.status;
                            caller.Answer(PermitAnswer(noted.ok(), std::string(Message(noted))));
                          });
}

void MemberKeeper::AskLeader(const char* method, std::string request, absl::Duration deadline,
                             void (MemberKeeper::*serve)(std::string, absl::Duration, BytesCaller),
                             BytesCaller caller) {
  if (parts_.replica->leading()) {
    return (this->*serve)(std::move(request), deadline, std::move(caller));
  }
  parts_.replica->AskLeader(
      method, std::move(request), deadline,
      [caller = std::move(caller)](absl::StatusOr<std::string> answer) mutable {
        caller.Answer(std::move(answer));
      });
}

std::string MemberKeeper::OwnLeaveRequest() const {
  pb::LeaveRequest request;
  request.set_member_id(parts_.replica->id());
  request.set_node_uuid(options_.self.node_uuid);
  request.set_boot_epoch(options_.self.boot_epoch);
  return request.SerializeAsString();
}

void MemberKeeper::AskPermit(cluster::PermitReason reason, Answered done) {
  BytesCaller caller = DecodeFor(std::move(done), &pb::PermitResponse::granted);
  handle_->Post([this, reason, caller = std::move(caller)]() mutable {
    pb::PermitRequest request;
    request.set_member_id(parts_.replica->id());
    request.set_boot_epoch(options_.self.boot_epoch);
    if (reason == cluster::PermitReason::kUnknown) request.set_reason(pb::PermitRequest::UNKNOWN);
    AskLeader(cluster::kPermitCall, request.SerializeAsString(), kAskDeadline,
              &MemberKeeper::OnPermit, std::move(caller));
  });
}

void MemberKeeper::Leave(Answered done) {
  BytesCaller caller = DecodeFor(std::move(done), &pb::LeaveResponse::done);
  handle_->Post([this, caller = std::move(caller)]() mutable {
    if (removed_ || parts_.replica->Status().core.removed) return caller.Answer(LeaveAnswer(true));
    AskLeader(cluster::kLeaveCall, OwnLeaveRequest(), kAskDeadline, &MemberKeeper::OnLeave,
              std::move(caller));
  });
}

void MemberKeeper::Tick() {
  GiveBackOwnPermit();
  const ReplicaStatus status = parts_.replica->Status();
  AskWhetherRemoved(status);
  const raft::CoreStatus& core = status.core;
  if (core.role != raft::Role::kLeader || !core.established) {
    reconciler_.reset();
    permits_.reset();
    return;
  }
  if (!reconciler_ || term_ != core.term) {
    term_ = core.term;
    reconciler_.emplace(options_.reconciler);
    permits_.emplace();
    count_read_.reset();
    noted_ = parts_.runtime->Uptime();
    logged_.clear();
  }
  ManageMembers(status);
}

void MemberKeeper::ManageMembers(const ReplicaStatus& status) {
  const raft::CoreStatus& core = status.core;
  const absl::Duration now = parts_.runtime->Uptime();
  const std::optional<cluster::HeldPermit> held = HeldIn(*parts_.machine);
  cluster::Reconciler::Output output =
      reconciler_->Tick({.now = now,
                         .self = parts_.replica->id(),
                         .members = core.members,
                         .settled = core.members_committed && !core.members.IsJoint() &&
                                    core.successor == 0 && !changing_,
                         .commit = status.commit,
                         .followers = status.followers,
                         .permitted = held ? held->member : 0});
  LogNew(output.messages);
  if (output.change) Change(*std::move(output.change), std::move(output.description));
  if (output.hand_over != 0) HandOver(output.hand_over);
  if (!count_read_ || now - *count_read_ >= options_.poll_interval || reconciler_->WantsCount()) {
    ReadCount();
  }
  TakeBackPermit();
  NoteAcknowledged(status);
}

void MemberKeeper::NoteAcknowledged(const ReplicaStatus& status) {
  const absl::Duration now = parts_.runtime->Uptime();
  if (now - noted_ < options_.note_interval) return;
  noted_ = now;
  const auto worth =
      cluster::NewAcknowledged({.self = parts_.replica->id(),
                                .members = status.core.members,
                                .commit = status.commit,
                                .stable = status.stable_index,
                                .followers = status.followers,
                                .recorded = parts_.machine->maintenance().acknowledged});
  // No retry: if the entry is lost, the next call proposes it again.
  if (worth) {
    parts_.replica->Propose(AcknowledgedCommand(*worth), kKeeperDeadline, [](ProposalResult) {});
  }
}

void MemberKeeper::ReadCount() {
  if (parts_.desired == nullptr || std::exchange(reading_count_, true)) return;
  count_read_ = parts_.runtime->Uptime();
  // The count is as old as the request, so it must not confirm requests to leave that came later.
  parts_.desired->Read(
      OnLoop(handle_, [this, asked = *count_read_](const cluster::DesiredCount& desired) {
        reading_count_ = false;
        if (reconciler_) reconciler_->CountRead(asked, desired);
      }));
}

void MemberKeeper::Change(raft::MemberChange change, std::string description) {
  changing_ = true;
  parts_.log(description);
  parts_.replica->ChangeMembers(
      std::move(change), kKeeperDeadline,
      OnLoop(handle_, [this, description = std::move(description)](const MembersResult& result) {
        changing_ = false;
        if (result.error == ReplicaError::kNone) return;
        parts_.log(fmt::format("membership change failed and will be retried: {}: {}", description,
                               Reason(result)));
      }));
}

void MemberKeeper::HandOver(MemberId to) {
  if (std::exchange(handing_over_, true)) return;
  parts_.log(fmt::format("transferring leadership before this member is removed: to={:x}", to));
  parts_.replica->TransferLeadership(
      to, kKeeperDeadline, OnLoop(handle_, [this](ReplicaError) { handing_over_ = false; }));
}

void MemberKeeper::LogNew(const std::vector<std::string>& messages) {
  for (const std::string& message : messages) {
    if (std::ranges::find(logged_, message) == logged_.end()) parts_.log(message);
  }
  logged_ = messages;
}

void MemberKeeper::TakeBackPermit() {
  const std::optional<cluster::HeldPermit> overdue = permits_->Overdue(PermitFacts());
  if (!overdue || giving_back_) return;
  parts_.log(fmt::format("revoking the permit to stop: member={:x}", overdue->member));
  GiveBackPermit({.member = overdue->member, .boot_epoch = overdue->boot_epoch});
}

void MemberKeeper::GiveBackPermit(const StopPermit& permit) {
  giving_back_ = true;
  parts_.replica->Propose(StopPermitCommand(permit, true), kKeeperDeadline,
                          OnLoop(handle_, [this](const ProposalResult&) { giving_back_ = false; }));
}

// Returns the permit under which the previous process of this member stopped. A successful read
// shows that this process has caught up.
void MemberKeeper::GiveBackOwnPermit() {
  const std::optional<StopPermit> permit = parts_.machine->maintenance().permit;
  if (!permit || permit->member != parts_.replica->id() ||
      permit->boot_epoch >= options_.self.boot_epoch || std::exchange(giving_back_, true)) {
    return;
  }
  parts_.replica->Read(kKeeperDeadline, OnLoop(handle_, [this, permit = *permit](ReadResult read) {
                         giving_back_ = false;
                         if (read.error == ReplicaError::kNone) GiveBackPermit(permit);
                       }));
}

}  // namespace kv
