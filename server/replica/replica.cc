#include "server/replica/replica.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/coverage.h"
#include "base/status.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/health_stats_exchange.h"
#include "server/replica/inbox.h"
#include "server/replica/membership_changes.h"
#include "server/replica/proposals.h"
#include "server/replica/reads.h"
#include "server/replica/snapshots.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr size_t kReadsMax = 100'000;  // The limit on pending reads.
constexpr absl::Duration kRaiseVersionTimeout = absl::Seconds(10);
// How long a restarted member listens for a leader before it campaigns (raft::Options).
constexpr absl::Duration kStartupDelay = absl::Milliseconds(600);
// How long the leader delays announcing a commit index, so that the next append can carry it. A
// sequential client sends its next command within 1 ms, so followers wake once per command, not
// twice.
constexpr absl::Duration kCommitNoticeDelay = absl::Milliseconds(1);
// A read is first confirmed with only the fastest voters, and with all voters after this delay. A
// shorter delay would cause more wake-ups.
constexpr absl::Duration kReadRoundDelay = absl::Milliseconds(5);
// An idle leader skips every other heartbeat, because heartbeats use most of an idle cluster's CPU.
constexpr int kIdleHeartbeatTicks = 2;

ReplicaOptions WithRaftOptions(ReplicaOptions options) {
  options.raft.commit_notice_delay = absl::ToInt64Nanoseconds(kCommitNoticeDelay);
  options.raft.read_round_delay = absl::ToInt64Nanoseconds(kReadRoundDelay);
  // Slow down idle heartbeats only if five of them still fit into an election timeout.
  if (options.raft.election_ticks >= 5 * kIdleHeartbeatTicks)
    options.raft.idle_heartbeat_ticks = kIdleHeartbeatTicks;
  // Add one tick to the startup wait, because the first tick may fire immediately.
  options.raft.startup_ticks =
      1 + static_cast<int>(absl::Ceil(kStartupDelay, options.tick) / options.tick);
  return options;
}

}  // namespace

std::string_view Describe(ReplicaError error) {
  switch (error) {
    case ReplicaError::kNone:
      return "none";
    case ReplicaError::kNoLeader:
      return "no leader";
    case ReplicaError::kOverloaded:
      return "overloaded";
    case ReplicaError::kNotAccepted:
      return "not accepted";
    case ReplicaError::kStopped:
      return "stopped";
    case ReplicaError::kUnknown:
      return "unknown";
  }
  return "?";
}

struct Replica::Inboxes {
  explicit Inboxes(Replica& replica)
      : proposals(*replica.loop_,
                  [&replica](Proposals::Proposal proposal) {
                    replica.loop_->AssertCurrent();
                    // During shutdown, Commit fails: dropping its proposal reports kStopped.
                    if (replica.shutdown_ && !proposal.awaits_apply) return;
                    replica.proposals_->Add(std::move(proposal));
                  }),
        reads(*replica.loop_, [&replica](Reads::Read read) {
          replica.loop_->AssertCurrent();
          if (!replica.shutdown_) replica.reads_->Add(std::move(read));
        }) {}

  Inbox<Proposals::Proposal> proposals;
  Inbox<Reads::Read> reads;
};

Replica::Replica(LocalIdentity self, ReplicaOptions options, Parts parts, raft::StoredState stored)
    : options_(WithRaftOptions(std::move(options))),
      self_(std::move(self)),
      parts_(std::move(parts)),
      core_(self_.member_id, options_.raft, std::move(stored), parts_.runtime->Random()),
      board_(std::make_shared<StatusBoard>(core_, parts_.runtime->Uptime())),
      loop_(std::make_unique<RaftLoop>(*parts_.runtime, core_,
                                       [this] {
                                         loop_->AssertCurrent();
                                         AfterBatch();
                                       })),
      inboxes_(std::make_unique<Inboxes>(*this)) {
  // After a sync, the log loop itself sends the messages that were waiting for it, which saves a
  // hop through the raft loop.
  log_ = std::make_unique<LogWriter>(parts_, [this](std::vector<raft::Write> writes) {
    for (raft::Write& write : writes) Send(std::move(write.after_sync));
    if (log_progress_.Advance(writes.back().id)) loop_->WakeUp();
  });
  applier_ = std::make_unique<Applier>(parts_, [this](Position applied) {
    if (apply_progress_.Advance(applied.index)) loop_->WakeUp();
  });
  flusher_ = std::make_unique<Flusher>(options_, parts_, *loop_, core_, *log_, *board_);
  snapshots_ = std::make_unique<Snapshots>(options_, parts_, *loop_, core_);
  peers_ = std::make_unique<PeerDirectory>(self_, *parts_.network, *loop_, core_);
  proposals_ =
      std::make_unique<Proposals>(options_, parts_, *loop_, core_, *peers_, *flusher_, *board_);
  reads_ = std::make_unique<Reads>(parts_.metrics, *parts_.machine, *loop_, core_);
  changes_ = std::make_unique<MembershipChanges>(*parts_.machine, *loop_, core_, *peers_);
  const auto notify = [this] {
    loop_->AssertCurrent();
    if (listener_.notify) listener_.notify();
  };
  health_stats_ = std::make_unique<HealthStatsExchange>(
      options_, HealthStatsExchange::Parts{parts_, *loop_, core_, *peers_, *log_, *applier_,
                                           flusher_->pacer(), *board_, notify});
}

// Stops the raft and log loops before any field is destroyed, because they post to the other loops.
// The Completion destructors then fail all pending requests.
Replica::~Replica() {
  stopping_.store(true);
  loop_->Stop();
  log_->Stop();
}

void Replica::Start() {
  Network::Handlers handlers;
  handlers.loop = loop_->handle();
  handlers.receive = loop_->Bind([this](raft::Envelope envelope) {
    loop_->AssertCurrent();
    OnEnvelope(std::move(envelope));
  });
  handlers.receive_snapshot = loop_->Bind([this](raft::Envelope offer, Snapshot snapshot) {
    loop_->AssertCurrent();
    snapshots_->OnReceived(std::move(offer), std::move(snapshot));
  });
  auto verify = loop_->Bind([this](MemberId from, Completion<bool> completion) {
    loop_->AssertCurrent();
    peers_->VerifySnapshot(from, std::move(completion));
  });
  handlers.verify_snapshot = [verify](MemberId from, auto done) mutable {
    verify(from, Completion<bool>(std::move(done), false));
  };
  handlers.peer_lost = loop_->Bind([this](MemberId peer) {
    loop_->AssertCurrent();
    core_.Unreachable(peer);
    board_->PublishFollowers(core_);
  });
  handlers.peer_down = loop_->Bind([this](MemberId peer) {
    loop_->AssertCurrent();
    core_.PeerDown(peer);
    health_stats_->OnPeerStopping(peer);
  });
  handlers.peer_identified = loop_->Bind([this](LocalIdentity peer) {
    loop_->AssertCurrent();
    // Report a restarted peer as down. After a quick restart, `peer_down` may never be called.
    const LocalIdentity* before = peers_->IdentityOf(peer.member_id);
    if (before != nullptr && before->boot_epoch < peer.boot_epoch) {
      core_.PeerDown(peer.member_id);
      health_stats_->OnPeerRestart();
    }
    peers_->OnHandshake(std::move(peer));
    peers_->SetMembers(core_.members());
  });
  // Returns the last index that `peer` is known to have acknowledged: the higher of the index
  // recorded in the replicated log and, on the leader, the peer's match index.
  handlers.acknowledged_by = [this, handle = loop_->handle()](MemberId peer) -> Index {
    Index acknowledged = 0;
    handle->With([&](Loop&) {
      acknowledged = std::max(parts_.acknowledged_in_log ? parts_.acknowledged_in_log(peer) : 0,
                              board_->AcknowledgedBy(peer));
    });
    return acknowledged;
  };
  handlers.on_stale_disk = parts_.on_stale_disk;
  handlers.on_foreign_cluster = parts_.on_foreign_cluster;
  handlers.last_index = [board = board_] { return board->Get().last.index; };
  ServeCalls();
  parts_.network->Start(self_, std::move(handlers));
  loop_->Post([this] {
    loop_->AssertCurrent();
    peers_->SetMembers(core_.members());
    RecordBaseMembers();
    TickLater();
  });
}

// Parses requests on the network's thread and serves them on the raft loop. If the loop drops
// a request without serving it, the caller is told that it had no effect.
template <typename Request>
void Replica::ServeCall(const char* method, auto serve) {
  auto on_loop = loop_->Bind([this, serve](Request request, PeerCompletion caller) {
    loop_->AssertCurrent();
    // A removed member may only ask whether it was removed.
    const bool rejected = !std::is_same_v<Request, pb::VerifyRequest> &&
                          core_.WasRemoved(request.header().from_member_id());
    if (!rejected && !shutdown_) serve(request, std::move(caller));
  });
  parts_.network->Handle(method, [self = self_, on_loop](std::string bytes, absl::Duration,
                                                         Network::Answer answer) mutable {
    PeerCompletion caller(std::move(answer), NotServed());
    std::optional<Request> request = ParseForward<Request>(bytes, self);
    if (request) on_loop(*std::move(request), std::move(caller));
  });
}

void Replica::ServeCalls() {
  ServeCall<pb::ProposeRequest>(kProposeInTermCall, [this](auto& request, PeerCompletion caller) {
    loop_->AssertCurrent();
    proposals_->Serve(request, std::move(caller), inflight_proposals_);
  });
  ServeCall<pb::ChangeMembersRequest>(kChangeMembersCall,
                                      [this](auto& request, PeerCompletion caller) {
                                        loop_->AssertCurrent();
                                        changes_->Serve(request, std::move(caller));
                                      });
  ServeCall<pb::HealthStatsRequest>(kHealthStatsCall, [this](auto& request, PeerCompletion caller) {
    loop_->AssertCurrent();
    caller.Answer(health_stats_->Serve(request.probe_disk()));
  });
  ServeCall<pb::HealthStatsRequest>(kStoppingCall, [this](auto& request, PeerCompletion caller) {
    loop_->AssertCurrent();
    health_stats_->OnPeerStopping(request.header().from_member_id());
    caller.Answer(std::string());
  });
  ServeCall<pb::VerifyRequest>(kVerifyCall, [this](auto& request, PeerCompletion caller) {
    loop_->AssertCurrent();
    pb::VerifyResponse response;
    response.set_removed(core_.WasRemoved(request.header().from_member_id()));
    response.set_sends_snapshot(snapshots_->IsSendingTo(request.header().from_member_id()));
    caller.Answer(response.SerializeAsString());
  });
}

void Replica::Propose(std::string command, absl::Duration timeout, ProposalDone done, Route route) {
  Proposals::Proposal proposal{.command = std::move(command),
                               .deadline = loop_->Now() + timeout,
                               .leader_only = route == Route::kThisLeader,
                               .completion = {std::move(done), {.error = ReplicaError::kStopped}}};
  // Dropping `proposal` calls `done` with its default result, kStopped.
  if (stopping_.load()) return;
  if (!Proposals::Admit(proposal, inflight_proposals_, options_, parts_.metrics)) return;
  if (parts_.machine->health() == raft::Health::kHealthy) {
    return inboxes_->proposals.Add(std::move(proposal));
  }
  // This member is corrupt, so dry-run the command and reject it if it reads corrupt data. If such
  // a command committed while no member is healthy, nobody could apply it or any later command.
  std::string command_copy = proposal.command;
  absl::Status can_apply = CheckApplies();
  auto on_result = [this, waiting = std::move(proposal),
                    verdict = std::move(can_apply)](const absl::Status& dry_run) mutable {
    verdict.Update(dry_run);  // Keeps the first error.
    if (verdict.ok()) return inboxes_->proposals.Add(std::move(waiting));
    waiting.completion.Answer({.error = ReplicaError::kNone, .reply = std::move(verdict)});
  };
  applier_->DryRun(std::move(command_copy), std::move(on_result));
}

void Replica::Commit(std::string command, absl::Duration timeout, ProposalDone done) {
  Proposals::Proposal proposal{.command = std::move(command),
                               .deadline = loop_->Now() + timeout,
                               .leader_only = true,
                               .awaits_apply = false,
                               .completion = {std::move(done), {.error = ReplicaError::kStopped}}};
  if (!Proposals::Admit(proposal, inflight_proposals_, options_, parts_.metrics)) return;
  inboxes_->proposals.Add(std::move(proposal));
}

absl::Status Replica::CheckApplies() const {
  const raft::Health health = parts_.machine->health();
  if (health == raft::Health::kHealthy) return absl::OkStatus();
  const bool repair_offered =
      board_->Get().core.repair.value_or(raft::RepairOffer::kNone) != raft::RepairOffer::kNone;
  if (repair_offered || health == raft::Health::kStalled) return CorruptMemberError();
  return absl::OkStatus();
}

void Replica::Read(absl::Duration timeout, ReadDone done, std::string_view key) {
  BeginRead(timeout, /*awaits_apply=*/true, std::move(done), key);
}

void Replica::ConfirmLeadership(absl::Duration timeout, ReadDone done) {
  // The caller normally combines the local state with the committed entries. A stalled state
  // machine may have lost data, so in that case wait for the apply loop, as Read does.
  const bool awaits_apply = parts_.machine->health() == raft::Health::kStalled;
  BeginRead(timeout, awaits_apply, std::move(done), /*key=*/{});
}

void Replica::BeginRead(absl::Duration timeout, bool awaits_apply, ReadDone done,
                        std::string_view key) {
  Reads::Read read{.deadline = loop_->Now() + timeout,
                   .completion = {std::move(done), {.error = ReplicaError::kStopped}},
                   .awaits_apply = awaits_apply,
                   .key = key};
  // Dropping `read` calls `done` with its default result, kStopped.
  if (stopping_.load()) return;
  if (inflight_reads_.requests.load(std::memory_order_relaxed) >= kReadsMax) {
    if (parts_.metrics.read_failed) parts_.metrics.read_failed();
    return read.completion.Answer({.error = ReplicaError::kOverloaded});
  }
  read.completion.CountIn(&inflight_reads_, 0);
  inboxes_->reads.Add(std::move(read));
}

void Replica::ChangeMembers(raft::MemberChange change, absl::Duration timeout, MembersDone done) {
  RequestChange(std::move(change), std::nullopt, timeout, std::move(done));
}

void Replica::TransferLeadership(MemberId to, absl::Duration timeout, TransferDone done) {
  RequestChange({}, to, timeout, [done = std::move(done)](const MembersResult& result) mutable {
    std::move(done)(result.error);
  });
}

void Replica::RequestChange(raft::MemberChange change, std::optional<MemberId> transfer_to,
                            absl::Duration timeout, MembersDone done) {
  MembershipChanges::Request request{
      .change = std::move(change),
      .transfer_to = transfer_to,
      .deadline = loop_->Now() + timeout,
      .completion = {std::move(done), {.error = ReplicaError::kStopped}}};
  // Dropping `request` calls `done` with its default result, kStopped.
  if (stopping_.load()) return;
  loop_->Post([this, posted = std::move(request)]() mutable {
    loop_->AssertCurrent();
    if (!shutdown_) changes_->Add(std::move(posted));
  });
}

void Replica::AskLeader(const char* method, std::string body, absl::Duration timeout,
                        Network::CallDone done) {
  PeerCompletion caller(std::move(done), Unavailable("no leader"));
  loop_->Post([this, method, body = std::move(body), deadline = loop_->Now() + timeout,
               caller = std::move(caller)]() mutable {
    loop_->AssertCurrent();
    // Dropping `caller` answers with the "no leader" error above.
    if (shutdown_ || core_.status().leader == 0) return;
    peers_->AskLeader(method, std::move(body), deadline, std::move(caller));
  });
}

void Replica::AnswerAsLeader(const char* method, Network::Serve serve) {
  parts_.network->Handle(
      method,
      [self = self_, handle = loop_->handle(), machine = parts_.machine, serve = std::move(serve)](
          std::string bytes, absl::Duration timeout, Network::Answer answer) {
        std::optional<pb::LeaderCall> call = ParseForward<pb::LeaderCall>(bytes, self);
        if (!call) return std::move(answer)(NotServed());
        const MemberId from = call->header().from_member_id();
        bool removed = false;
        handle->With([&](Loop&) { removed = machine->members().IsRemoved(from); });
        if (removed) return std::move(answer)(PermissionDenied("member {:x} was removed", from));
        serve(std::move(*call->mutable_body()), timeout, std::move(answer));
      });
}

void Replica::TellSuccessor(const char* method, std::string body) {
  loop_->Post([this, method, body = std::move(body)] {
    loop_->AssertCurrent();
    peers_->Tell(last_successor_, method, body);
  });
}

void Replica::OnEnvelope(raft::Envelope envelope) {
  if (quarantined_.contains(envelope.from)) return;
  if (std::holds_alternative<raft::Removed>(envelope.message)) {
    return peers_->VerifyRemoval(std::move(envelope));
  }
  // Drop snapshot offers that arrive as ordinary messages. A valid offer comes with its files,
  // through the receive_snapshot handler.
  if (std::holds_alternative<raft::SnapshotOffer>(envelope.message)) return;
  core_.Step(std::move(envelope));
}

void Replica::TickLater() {
  loop_->PostAfter(options_.tick, [this, due = loop_->Now() + options_.tick] {
    loop_->AssertCurrent();
    core_.SetTime(absl::ToInt64Nanoseconds(loop_->Now()));
    if (parts_.machine->cluster_version() >= kApplyAheadVersion) core_.AllowApplyAhead();
    health_stats_->OnTick(std::max(loop_->Now(), due) - due);
    core_.Tick();
    proposals_->OnTick();
    loop_->OnTick();
    reads_->OnTick();
    changes_->OnTick();
    flusher_->OnTick();
    RaiseClusterVersion();
    board_->PublishFollowers(core_);
    NotifyIfActive();
    TickLater();
  });
}

void Replica::AfterBatch() {
  core_.SetTime(absl::ToInt64Nanoseconds(loop_->Now()));
  if (raft::WriteId id = log_progress_.Get(); id > core_.persisted()) {
    const Index stable = core_.log().stable();
    core_.Persisted(id);
    proposals_->OnSynced(stable);
  }
  if (Index index = apply_progress_.Get(); index > core_.applied()) OnApplied(index);
  ReportHealth();
  flusher_->UpdateFlow();
  // Propose the cluster version before Submit, so that a new cluster sets its version before it
  // runs the requests that were waiting for its first leader.
  if (version_check_term_ != core_.term()) RaiseClusterVersion();
  proposals_->Submit();
  reads_->StartRound();
  changes_->Advance();
  for (bool more = true; more;) {
    raft::Output output = core_.TakeOutput();
    // Repeat after an empty write, because it can complete immediately and produce more output.
    more = output.write && output.write->update.empty();
    HandleOutput(std::move(output));
  }
  if (const raft::Time due = core_.next_deadline(); due > 0)
    loop_->WakeUpAt(absl::Nanoseconds(due));
  board_->PublishLog(core_);
  // Record the commit index only up to the last synced entry. Beyond it, the disk may still hold
  // stale entries that are about to be overwritten.
  log_->SetCommit(std::min(core_.commit(), core_.log().stable()));
  loop_->RunSomeAnswers();
  if (!CloseIfDrained()) RequestWakeUp();
}

// On the leader, passes the newly committed entries to `on_committed`. Takes them from the log,
// because Output::committed may be held back until the local disk has synced them.
void Replica::ReportCommitted() {
  if (!parts_.on_committed || core_.status().role != raft::Role::kLeader) return;
  reported_commit_ = std::max(reported_commit_, core_.applied());
  while (reported_commit_ < core_.commit()) {
    ++reported_commit_;
    parts_.on_committed(*core_.log().At(reported_commit_));
  }
}

void Replica::ReportHealth() {
  const raft::Health state = parts_.machine->health();
  const raft::Health log = log_corrupt_ ? raft::Health::kCorrupt : raft::Health::kHealthy;
  core_.SetHealth(std::max(state, log), state != raft::Health::kHealthy && repair_allowed_);
}

// Saves the membership configuration as of the start of the log in the log store.
void Replica::RecordBaseMembers() {
  const Position base = core_.log().base();
  log_->SetBaseMembers(base, raft::Encode(core_.log().MembersAt(base.index)));
}

void Replica::RequestWakeUp() {
  const bool awaits_disk = core_.AwaitsDisk() || proposals_->AwaitsDisk();
  const bool awaits_apply = proposals_->log_full() || loop_->has_parked_answers() ||
                            reads_->AwaitsApply() || changes_->AwaitsApply();
  const bool synced = log_progress_.WakeOnAdvance(awaits_disk, core_.persisted());
  const bool applied = apply_progress_.WakeOnAdvance(awaits_apply, core_.applied());
  if (synced || applied) loop_->WakeUp();
}

void Replica::HandleOutput(raft::Output&& output) {
  // Exit if the local log has lost acknowledged entries. The peer handshake checks for this too,
  // but can miss it, because the indexes that it compares are up to a tick old.
  if (output.lost) {
    const PeerObservation observed{.by = output.lost->leader,
                                   .acknowledged = output.lost->acknowledged};
    parts_.fatal(
        DataLoss("the data directory is missing acknowledged writes: {}; the member must rejoin "
                 "the cluster with an empty data directory",
                 StaleEvidence(observed, core_.log().last_index(), self_.boot_epoch)));
  }
  // Hand off the write and the committed entries first, so the log and apply loops run in parallel.
  if (output.write) Write(*std::move(output.write));
  if (!output.committed.empty()) {
    changes_->OnCommitted(output.committed);
    applier_->Submit(proposals_->OnCommitted(std::move(output.committed)));
  }
  ReportCommitted();
  for (const raft::ReadGrant& grant : output.reads) reads_->OnGranted(grant);
  for (const MemberId member : quarantined_) {
    std::erase_if(output.messages, [member](const auto& each) { return each.to == member; });
  }
  Send(std::move(output.messages));
  // Requeue dropped reads before OnStatusChange, which retries them if the leader has changed.
  for (raft::ReadId dropped : output.dropped_reads) reads_->OnDropped(dropped);
  if (output.status) OnStatusChange(*output.status);
  snapshots_->UpdateBacklog(output);
  for (MemberId member : output.need_snapshot) snapshots_->Send(member);
  if (output.install) {
    const Index index = output.install->at.index;
    proposals_->OnSnapshot(output.install->at);
    changes_->OnSnapshot(index);
    snapshots_->InstallSnapshot(*output.install, *log_, *applier_, [this, index] {
      loop_->AssertCurrent();
      flusher_->OnSnapshotInstalled(index);
      RecordBaseMembers();
      OnApplied(index);
    });
  }
  for (const raft::SnapshotOffer& offer : output.refused_snapshots) snapshots_->Discard(offer.at);
  if (output.drop) {
    log_->DropThrough(*output.drop, core_.log().bytes());
    RecordBaseMembers();
    proposals_->Resume();
    loop_->WakeUp();
  }
}

void Replica::Write(raft::Write&& write) {
  // Count a follower's entries against the log's rate limit. On a leader, Proposals has done so.
  if (core_.status().role != raft::Role::kLeader) {
    for (const EntryPtr& entry : write.update.entries) {
      flusher_->pacer().Charge(raft::EntryBytes(*entry));
    }
  }
  if (write.update.empty() && core_.persisted() + 1 == write.id) {
    // There is nothing to sync, and no earlier write to wait for.
    Send(std::move(write.after_sync));
    return core_.Persisted(write.id);
  }
  log_->Submit(std::move(write));
}

void Replica::Send(std::vector<raft::Envelope> envelopes) {
  if (!envelopes.empty()) parts_.network->Send(std::move(envelopes));
}

void Replica::OnApplied(Index index) {
  core_.Applied(index);
  loop_->OnApplied();
  reads_->OnApplied();
  flusher_->FlushIfDue(proposals_->log_full());
}

void Replica::OnStatusChange(const raft::CoreStatus& status) {
  proposals_->OnStatusChange();
  reads_->Resume();
  changes_->Resume();
  loop_->WakeUp();
  if (status.removed) spdlog::warn("raft: this member was removed from the cluster");
  peers_->SetMembers(status.members);
  health_stats_->OnStatusChange(status);
  if (status.successor != 0) {
    last_successor_ = status.successor;
    if (parts_.on_transfer) parts_.on_transfer();
  }
  const MemberId before = leader();
  board_->PublishCore(status, loop_->Now());
  if (status.leader == before) return;
  if (status.leader == 0) {
    spdlog::warn("raft: no leader at term {}; requests are waiting for an election", status.term);
  } else {
    spdlog::info("raft: member {:x} became leader at term {}{}", status.leader, status.term,
                 leading() ? " (this member)" : "");
  }
  peers_->OnLeaderChange(status.leader);
  if (parts_.metrics.leader_changed) parts_.metrics.leader_changed(status.leader);
  if (parts_.on_leader_change) parts_.on_leader_change(status.leader);
}

// Returns the highest cluster version that every member is known to support.
uint32_t Replica::VersionOfAllMembers() const {
  if (!core_.status().established) return options_.bootstrap_record_version;
  uint32_t lowest = self_.max_cluster_version;
  for (const raft::FollowerStatus& follower : core_.Followers()) {
    // Use the known minimum unless all members are connected, because a disconnected one may come
    // back with an older release.
    const LocalIdentity* identity = peers_->IdentityOf(follower.id);
    if (!follower.connected() || identity == nullptr) return options_.bootstrap_record_version;
    lowest = std::min(lowest, identity->max_cluster_version);
  }
  return lowest;
}

void Replica::RaiseClusterVersion() {
  const bool leads = core_.status().role == raft::Role::kLeader;
  if (!options_.raise_cluster_version || !leads || shutdown_) return;
  const bool is_new_term = version_check_term_ != core_.term();
  version_check_term_ = core_.term();
  const uint32_t version = VersionOfAllMembers();
  // Don't repeat a proposal from this term while it may still be pending.
  if (!is_new_term && version <= proposed_version_ && loop_->Now() < raise_deadline_) return;
  std::optional<std::string> command = options_.raise_cluster_version(version);
  if (!command) return;
  spdlog::info("all compatible members support version {}; raising the cluster version", version);
  proposed_version_ = version;
  raise_deadline_ = loop_->Now() + kRaiseVersionTimeout;
  // Don't forward the command, because another leader must make its own decision.
  proposals_->AddFirst(
      {.command = *std::move(command), .deadline = raise_deadline_, .leader_only = true});
}

void Replica::AddAddress(MemberId member, std::vector<std::string> urls) {
  loop_->Post([this, member, urls = std::move(urls)]() mutable {
    loop_->AssertCurrent();
    peers_->AddAddress(member, std::move(urls));
    peers_->SetMembers(core_.members());
  });
}

void Replica::Quarantine(std::set<MemberId> members) {
  loop_->Post([this, members = std::move(members)]() mutable {
    loop_->AssertCurrent();
    quarantined_ = std::move(members);
  });
}

void Replica::PurgeLog(Index index, absl::AnyInvocable<void(std::unique_ptr<PurgePass>) &&> done) {
  loop_->Post([this, index, done = std::move(done)]() mutable {
    loop_->AssertCurrent();
    flusher_->DropEarly(index);
    if (core_.log().base().index < index || core_.log().IsResetPending())
      return std::move(done)(nullptr);
    log_->Purge(std::move(done));
  });
}

void Replica::NotifyWhenActive(std::function<void()> notify) {
  loop_->Post([this, notify = std::move(notify)]() mutable {
    loop_->AssertCurrent();
    listener_.notify = std::move(notify);
  });
}

void Replica::NotifyIfActive() {
  // Take the maximum, because an installed snapshot advances only core_.applied().
  const Index applied = std::max(core_.applied(), apply_progress_.Get());
  const bool idle = applied == listener_.applied && leader() == listener_.leader && leader() != 0;
  if (idle || !listener_.notify) return;
  listener_.applied = applied;
  listener_.leader = leader();
  listener_.notify();
}

ReplicaStatus Replica::Status() const {
  ReplicaStatus status = board_->Get();
  status.applied = parts_.machine->applied();
  status.log_buffer_bytes = log_->Memory().write_buffers;
  status.inflight_bytes = inflight_bytes();
  status.proposals_pending = inflight_proposals_.requests.load(std::memory_order_relaxed);
  status.leaderless = leaderless();
  return status;
}

bool Replica::answers_delayed() const { return loop_->answers_delayed(); }

void Replica::AnnounceStop() {
  loop_->Post([this] {
    loop_->AssertCurrent();
    if (!shutdown_) health_stats_->AnnounceStop();
  });
}

void Replica::AnnounceRemoval(std::set<MemberId> remaining) {
  loop_->Post([this, remaining = std::move(remaining)]() mutable {
    loop_->AssertCurrent();
    health_stats_->OnRemovalDue(std::move(remaining));
  });
}

void Replica::Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped) {
  stopping_.store(true);
  loop_->Post([this, drain, stopped = std::move(stopped)]() mutable {
    loop_->AssertCurrent();
    KV_CHECK(!shutdown_, "Stop was called twice");
    shutdown_ = Shutdown{loop_->Now() + drain, std::move(stopped)};
    proposals_->Drain();
    changes_->Drain();
    health_stats_->OnShutdown();
    // If this member is transferring leadership, CloseIfDrained waits up to one election timeout
    // for the successor to be elected.
    if (core_.status().successor != 0) {
      shutdown_->election_deadline = loop_->Now() + options_.raft.election_ticks * options_.tick;
    }
  });
}

bool Replica::CloseIfDrained() {
  if (!shutdown_) return false;
  // Stay connected during the election, because closing the connections could lose this member's
  // vote for its successor.
  const bool awaits_election =
      core_.status().leader == 0 && loop_->Now() < shutdown_->election_deadline;
  const bool transferring = awaits_election || core_.status().successor != 0;
  if (transferring || !proposals_->drained() || loop_->has_parked_answers()) {
    if (loop_->Now() < shutdown_->deadline) return false;
    COVER("replica.stopped_before_it_was_drained");
  }
  loop_->Close();
  proposals_.reset();
  reads_.reset();
  changes_.reset();
  peers_.reset();
  // Finish applying first. The log writer then syncs its queue and records `commit` in the
  // watermark.
  applier_->Close(
      [this, commit = core_.commit(), stopped = std::move(shutdown_->stopped)]() mutable {
        log_->Close(commit, std::move(stopped));
      });
  return true;
}

uint64_t Replica::backlog_bytes() const { return snapshots_->backlog_bytes(); }

}  // namespace kv
