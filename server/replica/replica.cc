#include "server/replica/replica.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/mark.h"
#include "base/status.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/applier.h"
#include "server/replica/forward.h"
#include "server/replica/log_writer.h"
#include "server/runtime/loop_handle.h"
#include "storage/files.h"

namespace kv {
namespace {

constexpr int kWorkThreads = 2;
constexpr absl::Duration kLeaseMax = absl::Milliseconds(300);
// After a restart a member votes for nobody for so long (raft::Options::silent_ticks): more than a
// lease lasts.
constexpr absl::Duration kSilence = absl::Milliseconds(600);
// A client that waits for each response sends its next command earlier. Its append tells followers
// of the commit, and they wake up once for each command, not twice.
constexpr absl::Duration kCommitNotice = absl::Milliseconds(1);
// A voter that stalls delays one round of reads by this time. A shorter one costs more wake-ups.
constexpr absl::Duration kRoundDelay = absl::Milliseconds(5);
// An idle leader sends a heartbeat only every second tick, because heartbeats take most of the
// processor time of an idle cluster. With the default tick, its lease does not end between two.
constexpr int kIdleTicks = 2;
// The share of one batch for the callbacks of requests. Heartbeats and votes wait for that long.
constexpr absl::Duration kAnswerTimeMax = absl::Milliseconds(2);
constexpr int kAnswersMax = 1024;

LocalIdentity WithSilence(LocalIdentity self, const ReplicaOptions& options) {
  // The first tick may come at once.
  self.silence = (options.raft.election_ticks - 1) * options.tick;
  return self;
}
ReplicaOptions WithTimes(ReplicaOptions options) {
  options.raft.commit_notice_delay = absl::ToInt64Nanoseconds(kCommitNotice);
  options.raft.round_delay = absl::ToInt64Nanoseconds(kRoundDelay);
  // Five heartbeats must still fit into an election timeout.
  if (options.raft.election_ticks >= 5 * kIdleTicks) options.raft.idle_heartbeat_ticks = kIdleTicks;
  options.raft.silent_ticks = 1 + static_cast<int>(kSilence / options.tick);
  return options;
}

void EndProcess(std::string_view sentence) {
  spdlog::critical("{}", sentence);
  FailCheck(__FILE__, __LINE__, "the disk works", sentence);
}

void EmptyDirectory(rocksdb::Env* env, const std::string& path) {
  absl::Status status = RemoveDirectory(env, path);
  if (status.ok()) status = CreateDirectory(env, path);
  if (!status.ok()) spdlog::error("cannot empty {}: {}", path, Describe(status));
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

Replica::Replica(LocalIdentity self, ReplicaOptions options, Parts parts, raft::StoredState stored)
    : self_(WithSilence(std::move(self), options)),
      options_(WithTimes(std::move(options))),
      runtime_(parts.runtime),
      network_(parts.network),
      machine_(parts.machine),
      env_(parts.env),
      fatal_(parts.fatal ? std::move(parts.fatal) : EndProcess),
      noted_of_(std::move(parts.noted_of)),
      found_stale_(std::move(parts.found_stale)),
      on_leader_change_(std::move(parts.on_leader_change)),
      metrics_(std::move(parts.metrics)),
      handle_(std::make_shared<LoopHandle>()),
      core_(self_.member_id, options_.raft, std::move(stored), runtime_->Random()),
      pacer_(options_.raft.max_log_bytes),
      backlog_(env_, options_.data_dir + "/outgoing/backlog") {
  EmptyDirectory(env_, options_.data_dir + "/outgoing");
  EmptyDirectory(env_, options_.data_dir + "/incoming");
  applied_ = core_.applied();
  flushed_ = core_.log().base().index;
  term_ = core_.term();
  leaderless_since_ = absl::ToInt64Nanoseconds(runtime_->Uptime());
  handle_->last_index = core_.log().last_index();
  status_.core = core_.status();
  status_.commit = core_.commit();
  status_.applied = machine_->applied();
  status_.last = core_.log().last();
  status_.stable_index = core_.log().stable();
  status_.log_bytes = core_.log().bytes();

  LogWriter::Parts log;
  log.runtime = runtime_;
  log.store = std::move(parts.log_store);
  log.floor = std::move(parts.floor);
  log.fatal = fatal_;
  log.synced = metrics_.log_synced;
  // Send promises from the log loop, which saves a hop through the raft loop.
  log.done = [this](std::vector<raft::Write> writes) {
    for (raft::Write& write : writes) Send(std::move(write.promises));
    if (log_progress_.Advance(writes.back().id)) ToRaft([] {});
  };
  log_ = std::make_unique<LogWriter>(std::move(log));

  Applier::Parts apply;
  apply.runtime = runtime_;
  apply.machine = machine_;
  apply.fatal = fatal_;
  apply.measured = metrics_.applied;
  apply.applied = [this](Position applied) {
    if (apply_progress_.Advance(applied.index)) ToRaft([] {});
  };
  applier_ = std::make_unique<Applier>(std::move(apply));
  backlog_loop_ = runtime_->NewSequence("kvd-backlog");
  copy_loop_ = runtime_->NewSequence("kvd-copy");
  work_loop_ = runtime_->NewWorkQueue("kvd-work", kWorkThreads);
  const auto after_batch = [this] {
    raft_loop_->AssertCurrent();
    if (!closed_) OnBatchEnd();
  };
  raft_loop_ = runtime_->NewLoop("kvd-raft",
                                 {.after_batch = after_batch, .polls = true, .runs_inline = true});
  handle_->Open(raft_loop_.get());
}

// Stops the raft loop first, because it posts to all others. Their later tasks for it are dropped
// by the closed handle. The destructors of the callers answer all open requests.
Replica::~Replica() {
  stopping_.store(true);
  handle_->Close();
  raft_loop_->Stop();
  backlog_loop_->Stop();
  copy_loop_->Stop();
  work_loop_->Stop();
  applier_.reset();
  log_.reset();
}

void Replica::Start() {
  Network::Handlers handlers;
  handlers.loop = handle_;
  handlers.receive = OnLoop(handle_, [this](raft::Envelope envelope) {
    raft_loop_->AssertCurrent();
    if (closed_) return;
    if (std::holds_alternative<raft::Removed>(envelope.message)) {
      return OnToldRemoved(std::move(envelope));
    }
    // An offer arrives with its files (receive_snapshot). Without them it could not be adopted.
    if (std::holds_alternative<raft::SnapshotOffer>(envelope.message)) return;
    core_.Step(std::move(envelope));
  });
  handlers.receive_snapshot = OnLoop(handle_, [this](raft::Envelope offer, Snapshot snapshot) {
    raft_loop_->AssertCurrent();
    if (!closed_) OnSnapshotReceived(std::move(offer), std::move(snapshot));
  });
  handlers.verify_snapshot = [this, handle = handle_](MemberId from, auto done) {
    handle->Post([this, from, caller = Caller<bool>(std::move(done), false)]() mutable {
      raft_loop_->AssertCurrent();
      if (closed_) return;
      Verify(from, &kvd::internal::VerifyResponse::sends_snapshot,
             [caller = std::move(caller)](bool sends) mutable { caller.Answer(sends); });
    });
  };
  handlers.peer_lost = OnLoop(handle_, [this](MemberId peer) {
    raft_loop_->AssertCurrent();
    if (closed_) return;
    core_.Unreachable(peer);
    PublishFollowers();
  });
  handlers.peer_met = OnLoop(handle_, [this](LocalIdentity peer) {
    raft_loop_->AssertCurrent();
    if (!closed_) OnPeerMet(std::move(peer));
  });
  handlers.acknowledged_by = [this, handle = handle_](MemberId peer) {
    return handle->Ask([this, peer] { return AcknowledgedBy(peer); }).value_or(0);
  };
  handlers.found_stale = found_stale_;
  handlers.last_index = [handle = handle_] {
    return handle->last_index.load(std::memory_order_relaxed);
  };
  ServeCalls();
  network_->Start(self_, std::move(handlers));
  ToRaft([this] {
    raft_loop_->AssertCurrent();
    SetPeers(core_.members());
    TickLater();
  });
}

void Replica::TickLater() {
  raft_loop_->PostAfter(options_.tick, [this] {
    raft_loop_->AssertCurrent();
    if (closed_) return;
    OnTick();
    TickLater();
  });
}

void Replica::ToRaft(Loop::Task task) { handle_->Post(std::move(task)); }

absl::Duration Replica::TimeLeft(absl::Duration deadline) const {
  return std::max(deadline - runtime_->Uptime(), absl::ZeroDuration());
}

void Replica::OnBatchEnd() {
  core_.SetTime(absl::ToInt64Nanoseconds(runtime_->Uptime()));
  UpdateProgress();
  UpdateFlow();
  ProposeGathered();
  ReadGathered();
  ServeChanges();
  ServeTransfers();
  for (bool more = true; more;) {
    raft::Output output = core_.TakeOutput();
    // Promises without a write are sent at once, which may cause more output.
    more = output.write && output.write->update.empty();
    HandleOutput(std::move(output));
  }
  if (const raft::Time due = core_.next_due(); due > 0) ScheduleBatchAt(absl::Nanoseconds(due));
  Publish();
  AnswerSome();
  CloseIfDrained();
  RequestWakeUp();
}

void Replica::AnswerSome() {
  if (answers_.empty()) return;
  const absl::Duration until = runtime_->Uptime() + kAnswerTimeMax;
  int answered = 0;
  do {
    std::move(answers_.front())();
    answers_.pop_front();
  } while (!answers_.empty() && ++answered < kAnswersMax && runtime_->Uptime() < until);
  answers_delayed_.store(!answers_.empty(), std::memory_order_relaxed);
  if (!answers_.empty()) ScheduleBatch();
}

// The timer stays if its reason goes away. So a stream of requests costs one timer per delay, not
// one per request. The minimum delay keeps a timer that fires early from being set again at once.
void Replica::ScheduleBatchAt(absl::Duration due) {
  if (batch_at_ <= due) return;
  batch_at_ = due;
  raft_loop_->PostAfter(std::max(TimeLeft(due), kCommitNotice), [this, due] {
    raft_loop_->AssertCurrent();
    if (batch_at_ == due) batch_at_ = absl::InfiniteDuration();
  });
}

void Replica::UpdateProgress() {
  if (raft::WriteId persisted = log_progress_.Get(); persisted > persisted_) {
    persisted_ = persisted;
    core_.Persisted(persisted);
  }
  if (Index applied = apply_progress_.Get(); applied > applied_) OnApplied(applied);
}

void Replica::RequestWakeUp() {
  bool log = core_.AwaitsDisk() || !proposals_.empty();
  bool machine = log_full_ || !parked_.empty() || !granted_.empty() || !changes_.empty();
  bool news = log_progress_.WakeOnAdvance(log, persisted_);
  if (apply_progress_.WakeOnAdvance(machine, applied_) || news) ScheduleBatch();
}

void Replica::HandleOutput(raft::Output&& output) {
  PublishLease();
  // The write comes first, so that the disk works during everything else.
  if (output.write) {
    written_ = output.write->id;
    for (const EntryPtr& entry : output.write->update.entries) {
      if (core_.status().role != raft::Role::kLeader) pacer_.Took(raft::EntryBytes(*entry));
    }
    if (output.write->update.empty() && persisted_ + 1 == written_) {
      // There is nothing to sync, and no earlier write to wait for.
      Send(std::move(output.write->promises));
      persisted_ = written_;
      core_.Persisted(written_);
    } else {
      if (MUTANT("replica.promises_before_write")) {
        Send(std::exchange(output.write->promises, {}));
      }
      log_->Submit(*std::move(output.write), core_.commit());
    }
  }
  // The apply loop works while the messages are sent.
  if (!output.committed.empty()) OnCommitted(std::move(output.committed));
  for (const raft::ReadGrant& grant : output.reads) OnGranted(grant);
  Send(std::move(output.messages));
  // This comes before OnCoreStatus, which retries the dropped reads if the leader changed.
  for (raft::ReadId dropped : output.dropped_reads) OnDropped(dropped);
  if (output.status) OnCoreStatus(*output.status);
  KeepBacklog(output);
  for (MemberId member : output.need_snapshot) SendSnapshot(member);
  if (output.adopt) Adopt(*output.adopt);
  for (const raft::SnapshotOffer& offer : output.refused_snapshots) DropSnapshot(offer.at);
  if (output.drop) {
    log_->DropThrough(*output.drop);
    hold_ = log_full_ = false;
    ScheduleBatch();
  }
}

void Replica::Send(std::vector<raft::Envelope> envelopes) {
  if (!envelopes.empty()) network_->Send(std::move(envelopes));
}

void Replica::ScheduleBatch() {
  raft_loop_->Post([] {});
}

void Replica::OnTick() {
  core_.SetTime(absl::ToInt64Nanoseconds(runtime_->Uptime()));
  core_.Tick();
  tick_passed_ = true;
  SweepDeadlines();
  hold_ = log_full_ = hold_reads_ = false;
  RaiseClusterVersion();
  RestIfIdle();
  FlushIfDue();
  PublishFollowers();
  ReportSlowFollowers();
  NotifyIfActive();
}

void Replica::NotifyWhenActive(std::function<void()> notify) {
  ToRaft([this, notify = std::move(notify)]() mutable {
    raft_loop_->AssertCurrent();
    notify_active_ = std::move(notify);
  });
}

void Replica::NotifyIfActive() {
  // apply_progress_ counts applied entries only. After a snapshot, applied_ is ahead of it.
  const Index applied = std::max(applied_, apply_progress_.Get());
  const bool idle = applied == notified_applied_ && leader() == notified_leader_ && leader() != 0;
  if (idle || !notify_active_) return;
  notified_applied_ = applied;
  notified_leader_ = leader();
  notify_active_();
}

void Replica::PublishFollowers() {
  std::vector<raft::FollowerStatus> followers = core_.Followers();
  const Index commit = core_.commit();
  MutexLock lock(status_mutex_);
  status_.followers = std::move(followers);
  followers_commit_ = commit;
}

// Before anything is sent: the messages may help another member to lead, or tell a follower of a
// commit, whose client then reads here.
void Replica::PublishLease() {
  raft::Time end = core_.lease_end();
  if (MUTANT("replica.lease_not_withdrawn") && end == 0) end = lease_end_.load();
  lease_commit_.store(core_.commit());
  lease_end_.store(end);
}

// Half of the shortest time for which a voter is silent, because clocks may differ.
void Replica::UpdateLeaseLength(const raft::Members& members) {
  absl::Duration length = kLeaseMax;
  for (const std::vector<MemberId>* voters : {&members.voters, &members.outgoing}) {
    for (const MemberId id : *voters) {
      const auto met = met_.find(id);
      const absl::Duration silence = id == self_.member_id ? self_.silence
                                     : met == met_.end()   ? absl::ZeroDuration()
                                                           : met->second.silence;
      if (MUTANT("replica.lease_by_own_timeout") && id != self_.member_id) continue;
      if (MUTANT("replica.lease_without_promise") && silence == absl::ZeroDuration()) continue;
      length = std::min(length, silence / 2);
    }
  }
  if (MUTANT("replica.lease_too_long")) length *= 6;
  core_.SetLease(absl::ToInt64Nanoseconds(length));
}

void Replica::OnCoreStatus(const raft::CoreStatus& core) {
  hold_ = log_full_ = hold_reads_ = false;
  ScheduleBatch();
  if (core.role != raft::Role::kLeader) raised_to_ = 0;
  if (core.role != raft::Role::kLeader && !waiters_.empty()) {
    MARK("replica.lose_leadership_with_waiters");
    if (MUTANT("replica.lost_leadership_refuses_writes")) {
      for (auto& [index, waiter] : waiters_) {
        QueueFailure(waiter.caller, ReplicaError::kNotAccepted);
      }
      waiters_.clear();
    }
  }
  term_.store(core.term, std::memory_order_relaxed);
  MemberId before = leader_.exchange(core.leader, std::memory_order_relaxed);
  if (before != core.leader) {
    // The old leader may hang.
    for (auto& [number, call] : leader_calls_) {
      if (MUTANT("replica.old_leader_is_awaited")) break;
      if (call.to != core.leader) QueueAnswer(call.caller, {OutcomeUnknown()});
    }
    std::erase_if(leader_calls_, [](const auto& call) { return !call.second.caller; });
    if (core.leader == 0) {
      spdlog::warn("raft: no leader at term {}: requests wait for an election", core.term);
      leaderless_since_.store(absl::ToInt64Nanoseconds(runtime_->Uptime()));
    } else {
      leaderless_since_.store(-1);
      spdlog::info("raft: member {:x} became leader at term {}{}", core.leader, core.term,
                   core.leader == id() ? " (this member)" : "");
    }
    if (metrics_.leader_changed) metrics_.leader_changed(core.leader);
  }
  if (core.removed) spdlog::warn("raft: this member was removed from the cluster");
  SetPeers(core.members);
  {
    MutexLock lock(status_mutex_);
    status_.core = core;
  }
  if (before != core.leader && on_leader_change_) on_leader_change_(core.leader);
}

void Replica::Publish() {
  handle_->last_index.store(core_.log().last_index(), std::memory_order_relaxed);
  MutexLock lock(status_mutex_);
  status_.commit = core_.commit();
  status_.last = core_.log().last();
  status_.stable_index = core_.log().stable();
  status_.log_bytes = core_.log().bytes();
}

// Every member reads the value recorded in the log. Only the leader knows the progress since then.
Index Replica::AcknowledgedBy(MemberId member) const {
  if (MUTANT("acknowledged.unheeded")) return 0;
  Index acknowledged = noted_of_ ? noted_of_(member) : 0;
  MutexLock lock(status_mutex_);
  for (const raft::FollowerStatus& follower : status_.followers) {
    if (follower.id != member) continue;
    // Not today's commit index: if another member leads by now, it has committed other entries.
    Index commit = followers_commit_;
    if (MUTANT("acknowledged.by_two_leaders")) commit = status_.commit;
    acknowledged = std::max(acknowledged, std::min(follower.match, commit));
  }
  return acknowledged;
}

ReplicaStatus Replica::Status() const {
  ReplicaStatus status;
  {
    MutexLock lock(status_mutex_);
    status = status_;
  }
  status.applied = machine_->applied();
  status.log_buffer_bytes = log_->Memory().write_buffers;
  status.inflight_bytes = inflight_proposals_.bytes.load(std::memory_order_relaxed);
  status.proposals_pending = inflight_proposals_.requests.load(std::memory_order_relaxed);
  status.leaderless = leaderless();
  return status;
}

absl::Duration Replica::leaderless() const {
  int64_t since = leaderless_since_.load();
  if (since < 0) return absl::ZeroDuration();
  return runtime_->Uptime() - absl::Nanoseconds(since);
}

void Replica::Stop(absl::Duration drain, absl::AnyInvocable<void() &&> stopped) {
  stopping_.store(true);
  ToRaft([this, drain, stopped = std::move(stopped)]() mutable {
    raft_loop_->AssertCurrent();
    KV_CHECK(!stop_by_, "stopped twice");
    stop_by_ = runtime_->Uptime() + drain;
    stopped_ = std::move(stopped);
    // Propose what has been gathered, so that it finishes within `drain`.
    tick_passed_ = true;
    hold_ = false;
    ProposeGathered();
    for (Proposal& proposal : proposals_) QueueFailure(proposal.caller, ReplicaError::kStopped);
    proposals_.clear();
    // If no member can take over, there is no successor, and CloseIfDrained does not wait for one.
    if (core_.status().role == raft::Role::kLeader) core_.TransferLeadership(0);
  });
}

void Replica::CloseIfDrained() {
  if (!stop_by_) return;
  const raft::CoreStatus& core = core_.status();
  bool handed_over = core.role != raft::Role::kLeader || core.successor == 0;
  bool drained = waiters_.empty() && forwards_.empty() && parked_.empty();
  if (!(handed_over && drained) && runtime_->Uptime() < *stop_by_) return;
  if (!(handed_over && drained)) MARK("replica.stopped_before_it_was_drained");
  closed_ = true;
  AnswerAll();
  // Apply and sync everything that was submitted before the floor is written.
  applier_->Close([this, commit = core_.commit(), stopped = std::move(stopped_)]() mutable {
    log_->Close(commit, std::move(stopped));
  });
}

void Replica::AnswerAll() {
  for (Loop::Task& answer : std::exchange(answers_, {})) std::move(answer)();
  proposals_.clear();
  waiters_.clear();
  forwards_.clear();
  leader_calls_.clear();
  std::multimap<Index, Parked> parked = std::exchange(parked_, {});
  for (auto& [index, waiting] : parked) std::move(waiting.answer)();
  reads_.clear();
  read_rounds_.clear();
  granted_.clear();
  changes_.clear();
  forwarded_changes_.clear();
  transfers_.clear();
  forwarded_transfers_.clear();
}

void Replica::SweepDeadlines() {
  absl::Duration now = runtime_->Uptime();
  auto over = [now](const auto& waiting) { return waiting.deadline <= now; };
  bool leaderless = core_.status().leader == 0;

  for (Proposal& proposal : proposals_) {
    if (!over(proposal)) continue;
    MARK("replica.no_leader_in_time");
    const bool full = log_full_ || (paced_ && leading());
    QueueFailure(proposal.caller, full ? ReplicaError::kOverloaded : ReplicaError::kNoLeader);
  }
  std::erase_if(proposals_, over);
  for (auto it = waiters_.begin(); it != waiters_.end();) {
    if (over(it->second)) {
      MARK("replica.proposal_outlives_its_deadline");
      ReplicaError error = ReplicaError::kUnknown;
      if (MUTANT("replica.late_write_is_refused")) error = ReplicaError::kNotAccepted;
      QueueFailure(it->second.caller, error);
      it = waiters_.erase(it);
    } else {
      ++it;
    }
  }
  for (auto& [number, forward] : forwards_) {
    for (Proposal& proposal : forward.proposals) {
      if (over(proposal)) QueueFailure(proposal.caller, ReplicaError::kUnknown);
    }
  }
  for (auto it = parked_.begin(); it != parked_.end();) {
    if (over(it->second)) {
      MARK("replica.parked_answer_at_its_deadline");
      answers_.push_back(std::move(it->second.answer));
      it = parked_.erase(it);
    } else {
      ++it;
    }
  }
  SweepReads(leaderless ? ReplicaError::kNoLeader : ReplicaError::kUnknown);
  SweepChanges();
}

}  // namespace kv
