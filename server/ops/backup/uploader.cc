#include "server/ops/backup/uploader.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <iterator>
#include <utility>

#include "absl/strings/escaping.h"
#include "base/coverage.h"
#include "proto/internal/command.pb.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/kv/command.h"
#include "server/ops/backup/timelines.h"

namespace kv::backup {
namespace {

// A follower starts to upload if the `head` object is overdue by 3 * --backup-interval.
constexpr int kTakeOverIntervals = 3;
constexpr int kListTimelinesIntervals = 6;
constexpr absl::Duration kQuorumTimeout = absl::Seconds(5);

// Rounds start more often than the interval, to leave time for the upload itself.
absl::Duration RoundPeriod(const Options& options) { return options.interval * 4 / 5; }

bool IsRestorable(const AppliedState& state, const BackupHead& head) {
  return state.applied.index == head.restorable.index && state.digest == head.digest;
}

// Sets head.last to `to`. If the revision is unchanged, head.last.time does not move backwards.
void SetLastPoint(BackupHead& head, Point to, uint64_t digest) {
  if (to.revision == head.last.revision) to.time = std::max(to.time, head.last.time);
  head.last = to;
  head.digest = digest;
}

}  // namespace

Uploader::Uploader(backup::Parts parts)
    : parts_(std::move(parts)),
      journal_(parts_),
      waiting_since_(parts_.runtime.Uptime()),
      published_{.complete_at = parts_.runtime.Uptime()},
      loop_(parts_.runtime.NewSequence("uploader")),
      bases_(parts_, [this] { Wake(); }) {
  parts_.kv_store.SetRecorder(std::bind_front(&Journal::Append, &journal_));
  loop_->Post([this] { Tick(); });
}

// Uploads the latest changes before this member stops, because the whole cluster may be stopping.
bool Uploader::Finish(Loop::Task done) {
  if (!uploads_) return false;
  loop_->Post([this, done = std::move(done)]() mutable {
    on_finished_ = std::move(done);
    Round();
  });
  return true;
}

void Uploader::Close() {
  bases_.Close();
  loop_->Stop();
}

void Uploader::Wake() {
  loop_->Post([this] { Round(); });
}

void Uploader::Tick() {
  const absl::Duration due = parts_.runtime.Uptime() + RoundPeriod(parts_.options);
  Round();
  loop_->PostAfter(std::max(due - parts_.runtime.Uptime(), absl::ZeroDuration()),
                   [this] { Tick(); });
}

void Uploader::Round() {
  ProposeTimestamp();
  const absl::Duration began = parts_.runtime.Uptime();
  head_is_postponed_ = false;
  const absl::Status status = TryRound();
  const absl::Duration now = parts_.runtime.Uptime();
  // This member can claim to be the only uploader only after a run of quick, successful uploads. A
  // slow round ends the run, because it may have overwritten another member's `head` unnoticed.
  if (!status.ok() || !uploads_ || now - began > RoundPeriod(parts_.options) / 2) {
    alone_since_ = now;
  }
  if (!status.ok()) {
    waiting_since_ = now;  // Delay a takeover, so the leader uploads first after an outage.
    if (!absl::IsCancelled(status) && error_limit_.Allow(now)) {
      spdlog::warn("backup: {}", Message(status));
    }
  }
  if (status.ok() && stored_.last.index != 0) parts_.options.on_backup_seen(TimelineId());
  // Run the base manager even after a failed upload: it deletes expired objects, which frees a full
  // store.
  bases_.Follow(uploads_ ? std::optional(head_) : std::nullopt, TimelineId());
  const bool complete = IsRestorable(parts_.kv_store.applied_state(), stored_);
  const std::vector<uint64_t> competing = other_clusters_.Competing({TimelineId(), stored_});
  if (!uploads_) head_write_status_ = absl::OkStatus();
  if (head_is_postponed_) {
    PostRoundForHead();
  } else if (on_finished_) {
    std::exchange(on_finished_, nullptr)();
  }
  const MutexLock lock(mutex_);
  const std::string error(Message(status.ok() ? head_authenticity_ : status));
  if (error.empty() && !published_.error.empty()) {
    spdlog::info("backup: the backup store has recovered");
  }
  published_ = {.head = stored_,
                .complete_at = complete ? now : published_.complete_at,
                .error = error,
                .timeline = TimelineId(),
                .other_timelines = other_timelines_,
                .other_clusters = other_clusters_.Concurrent(),
                .competing_backups = competing};
  // Let the claim to be the only uploader expire. If the next round hangs and another member takes
  // over, the two then never make that claim at the same time.
  if (now - alone_since_ >= kTakeOverIntervals * parts_.options.interval) {
    published_.alone_until = began + (kTakeOverIntervals - 1) * parts_.options.interval;
  }
}

// Schedules a round for the moment when `head` may be written again.
void Uploader::PostRoundForHead() {
  const absl::Duration due = HeadWritableAt();
  if (std::exchange(head_round_at_, due) == due) return;
  loop_->PostAfter(std::max(due - parts_.runtime.Uptime(), absl::ZeroDuration()), [this] {
    head_round_at_.reset();
    Round();
  });
}

// If no applied command has a timestamp yet, as in an idle cluster, the leader proposes a no-op to
// get one. The no-op is a CLUSTER_VERSION command for version 0.
void Uploader::ProposeTimestamp() {
  if (!parts_.replica.leading() || parts_.kv_store.applied_state().time_ms != 0) return;
  parts_.replica.Propose(EncodeCommand(kvd::internal::CLUSTER_VERSION, ""), kQuorumTimeout,
                         [this](const ProposalResult& result) {
                           if (result.error == ReplicaError::kNone) Wake();
                         });
}

// Returns true if this member's state is untrusted, or is corrupt and a leader can repair it. A
// corrupt member that can't be repaired keeps uploading, since the backup may soon be the only
// copy.
bool Uploader::MustNotUpload() const {
  const std::optional<raft::RepairOffer> offer = parts_.replica.Status().core.repair;
  return !parts_.kv_store.IsTrusted() || (offer && offer != raft::RepairOffer::kNone);
}

absl::Status Uploader::TryRound() {
  if (MustNotUpload()) {
    uploads_ = false;
    waiting_since_ = parts_.runtime.Uptime();
    return absl::OkStatus();
  }
  // Once the member has read or written the backup, the store itself notices an unmount.
  if (!HasJoinedTimeline()) RETURN_IF_ERROR(parts_.options.check_mounted());
  if (!HasJoinedTimeline() || parts_.runtime.Uptime() >= next_timeline_choice_at_) {
    // Ignore the error if this member already knows its timeline, so that it keeps uploading.
    if (absl::Status chosen = ChooseTimeline(); !chosen.ok() && !HasJoinedTimeline()) return chosen;
  }
  ASSIGN_OR_RETURN(const Repository repository, parts_.OpenRepository(TimelineId()));
  encrypts_ = repository.keys().encrypts();
  ASSIGN_OR_RETURN(TimelineEnd end, ReadTimelineEnd(parts_, repository));
  head_authenticity_ = end.found.head ? end.found.authentic : absl::OkStatus();
  if (!encrypts_ && !head_authenticity_.ok()) {
    uploads_ = false;
    return FailedPrecondition(
        "{} is encrypted, so this member cannot upload without a key; set --backup-key-file or use "
        "a new --backup-url",
        repository.UrlOf(""));
  }
  // The timeline matches this member's log if it ends at head_, or if it was emptied after this
  // member joined it. The lineage (this member's record of its log history) may not confirm head_
  // yet, because entries reach the journal first.
  const bool matches_head = end.claim.index == head_.last.index && end.claim.digest == head_.digest;
  const bool timeline_was_wiped = end.last.index == 0 && HasJoinedTimeline() && !end.locked;
  if (matches_head || timeline_was_wiped) end.match = Lineage::Match::kSame;
  // If there are signs of a fork, namely other timelines or objects that need an unknown key, join
  // this timeline only if it provably matches the local log. Otherwise don't require proof, because
  // a valid backup may lack it: its head may be older than the lineage, or the cluster may have
  // just enabled encryption and be unable to authenticate older objects.
  const bool may_be_foreign =
      !other_timelines_.empty() || (end.locked && (end.last.index != 0 || !end.found.head));
  if (end.match == Lineage::Match::kUnknown && !HasJoinedTimeline() && may_be_foreign) {
    return LeaveTimeline(repository, std::nullopt);
  }
  ASSIGN_OR_RETURN(const bool is_own, MatchesOwnLog(repository, end.claim, end.match));
  if (!is_own) {
    uploads_ = false;
    waiting_since_ = parts_.runtime.Uptime();
    return absl::OkStatus();
  }
  // Also compare the uploaded entry that the base manager has sampled with the local log, because a
  // copy of the cluster may be writing to the same folder.
  ASSIGN_OR_RETURN(const Lineage lineage, Lineage::Read(parts_.kv_store.Latest()));
  const EntryClaim suspect = bases_.findings().suspect;
  RETURN_IF_ERROR(MatchesOwnLog(repository, suspect, lineage.Compare(suspect)).status());
  LearnHead(end);
  RETURN_IF_ERROR(FillGap(repository));
  journal_.DropThrough(head_.last.index);
  other_clusters_.Refresh(repository.keys());
  // Only the leader overwrites a `head` that it can't authenticate, because a follower may simply
  // not have received a new key yet.
  uploads_ = IsOurTurn() && (head_authenticity_.ok() || parts_.replica.leading());
  return uploads_ ? Upload(repository) : absl::OkStatus();
}

absl::Status Uploader::ChooseTimeline() {
  const bool starts_new_timeline = fork_ == Fork::kConfirmed;
  if (starts_new_timeline) fork_ = Fork::kNone;
  ASSIGN_OR_RETURN(Timelines found, ListTimelines(parts_, timeline_));
  next_timeline_choice_at_ =
      parts_.runtime.Uptime() + kListTimelinesIntervals * parts_.options.interval;
  const uint64_t before = timeline_;
  if (!found.own.empty() && found.own.back() >= lowest_timeline_) {
    lowest_timeline_ = timeline_ = found.own.back();
  } else if (starts_new_timeline) {
    lowest_timeline_ = timeline_ = found.unused;
    spdlog::warn("backup: the history has forked; starting new timeline {:x}", TimelineId());
  } else if (!HasJoinedTimeline() && !found.all.empty()) {
    timeline_ = std::max(timeline_, found.all.back());
  }
  other_timelines_.clear();
  // Count a timeline that needs an unknown key only if it precedes the current one, because anybody
  // can forge a later one.
  std::ranges::copy_if(found.locked, std::back_inserter(found.all),
                       [this](uint64_t number) { return number < timeline_; });
  for (const uint64_t number : found.all) {
    if (number != timeline_) {
      other_timelines_.push_back(kv::TimelineId(parts_.replica.cluster_id(), number));
    }
  }
  if (timeline_ == before) return absl::OkStatus();
  head_ = stored_ = {};
  uploads_ = false;
  bases_.Follow(std::nullopt);
  return absl::OkStatus();
}

absl::StatusOr<bool> Uploader::MatchesOwnLog(const Repository& repository, const EntryClaim& claim,
                                             Lineage::Match match) {
  const bool exceeds_log =
      parts_.replica.leading() && claim.index > parts_.replica.Status().last.index;
  if (match == Lineage::Match::kDiverged ||
      (match == Lineage::Match::kNotAppliedYet && exceeds_log)) {
    return LeaveTimeline(repository, claim);
  }
  return match != Lineage::Match::kNotAppliedYet;
}

// Handles a timeline that doesn't match this member's log: stops uploading and returns an error.
// The leader also commits a LandmarkCommand, compares `claim` again, and starts a new timeline if
// it still conflicts. The commit proves that the leader has every entry that its cluster has
// uploaded, and ensures that the new timeline is not a prefix of the conflicting log.
absl::Status Uploader::LeaveTimeline(const Repository& repository,
                                     std::optional<EntryClaim> claim) {
  uploads_ = false;
  ExpireTimelineChoice();
  // True if nothing contradicts the timeline, but this member can't prove that it matches its log.
  const bool left_for_lack_of_proof = !claim && !HasJoinedTimeline();
  const auto confirm = [=, this, timeline = timeline_](const ProposalResult& result) {
    fork_ = Fork::kNone;
    // A later round may have found the proof, for example with a new key, and joined the timeline.
    if (left_for_lack_of_proof && HasJoinedTimeline()) return;
    const absl::StatusOr<Lineage> lineage = Lineage::Read(parts_.kv_store.Latest());
    if (!lineage.ok() || timeline != timeline_) return;
    if (result.error != ReplicaError::kNone || !parts_.replica.leading()) return;
    const auto match = claim ? lineage->Compare(*claim) : Lineage::Match::kDiverged;
    if (match == Lineage::Match::kSame || match == Lineage::Match::kUnknown) return;
    if (HasJoinedTimeline()) lowest_timeline_ = timeline_ + 1;
    fork_ = Fork::kConfirmed;
    ExpireTimelineChoice();
    Round();
  };
  if (parts_.replica.leading() && fork_ == Fork::kNone) {
    fork_ = Fork::kProposed;
    parts_.replica.Propose(
        LandmarkCommand(), kQuorumTimeout,
        [this, confirm](ProposalResult result) {
          loop_->Post(std::bind_front(confirm, std::move(result)));
        },
        Replica::Route::kThisLeader);
  }
  return FailedPrecondition(
      "{} has log entries that this member does not have; if they come from a copy of the cluster, "
      "the leader will start a new timeline",
      repository.UrlOf(""));
}

void Uploader::LearnHead(const TimelineEnd& end) {
  const Repository::HeadResult& found = end.found;
  const bool is_authentic = found.authentic.ok();
  const BackupHead read = is_authentic ? *found.head : BackupHead();
  // Without an authentic `head` object, resume after the last authentic segment. Marking a gap
  // there keeps it from counting as restorable until the base manager has checked it.
  if (!is_authentic && !HasJoinedTimeline() && end.digest != 0) {
    SetLastPoint(head_, end.last, end.digest);
    head_.gap_through = end.last.index;
  }
  if (read.uploader != parts_.replica.id()) alone_since_ = parts_.runtime.Uptime();
  if (read == stored_) return;
  stored_ = read;
  stored_since_ = waiting_since_ = head_touched_at_ = parts_.runtime.Uptime();
  if (read.last.index >= head_.last.index) {
    head_ = read;
    return;
  }
  // The stored `head` went backwards, because of a delayed write or lost objects. Clear the
  // findings of the base manager, so that it checks the store again.
  if (!is_authentic) {
    spdlog::warn("backup: {}; check that the backup store is intact and mounted",
                 Message(found.authentic));
  }
  bases_.Follow(std::nullopt);
  head_.restorable = read.restorable;
  head_.first = read.first;
}

// The store's limit applies to all members together, so another member's write counts too. A
// follower pauses twice as long, so that it can't keep the leader from taking the upload back.
absl::Duration Uploader::HeadWritableAt() const {
  const bool yields = !parts_.replica.leading() && !on_finished_;
  return head_touched_at_ + (yields ? 2 : 1) * parts_.options.store->OverwriteInterval();
}

bool Uploader::HeartbeatIsDue() const {
  return parts_.runtime.Uptime() - stored_since_ >= parts_.options.heartbeat_interval;
}

bool Uploader::IsOurTurn() {
  // The current uploader skips the lag check below: its journal may be ahead of its applied index.
  if (uploads_ && stored_.uploader == parts_.replica.id()) return true;
  const Index applied = parts_.kv_store.applied().index;
  const absl::Duration now = parts_.runtime.Uptime();
  const bool can_begin =
      parts_.replica.leader() != 0 && parts_.kv_store.applied_state().time_ms != 0;
  // A member that lags or has just started has nothing to add.
  if (applied < head_.last.index || (!HasJoinedTimeline() && !can_begin)) {
    waiting_since_ = now;
    return false;
  }
  if (parts_.replica.leading() || stored_.uploader == parts_.replica.id()) return true;
  const bool lacks_heartbeat = HeartbeatIsDue() && parts_.replica.leader() != 0;
  // A follower takes over only if the backup has been overdue for a while, so restart the wait as
  // long as it is up to date.
  if (applied == stored_.last.index && !lacks_heartbeat) waiting_since_ = now;
  const absl::Duration interval =
      std::max(parts_.options.interval, parts_.options.store->OverwriteInterval());
  if (now - waiting_since_ < kTakeOverIntervals * interval) return false;
  COVER("backup.follower_takes_over");
  return true;
}

// Uploads the entries of the backup's gap, if this member's journal has them. A gap arises when the
// uploading member restarts and loses its own journal.
absl::Status Uploader::FillGap(const Repository& repository) {
  filled_through_ = std::max(filled_through_, head_.gap_after);
  while (head_.gap_after != 0 && filled_through_ < head_.gap_through) {
    const std::optional<Journal::Entries> entries = journal_.ReadAfter(filled_through_);
    if (!entries || entries->segment.from.index != filled_through_) break;
    COVER("backup.gap_filled");
    RETURN_IF_ERROR(repository.WriteSegment(entries->segment, entries->bytes));
    filled_through_ = entries->segment.to.index;
  }
  filled_through_ = std::max(filled_through_, head_.gap_through);
  return absl::OkStatus();
}

absl::Status Uploader::Upload(const Repository& repository) {
  // Upload everything up to the applied index. Entries reach the journal before that index
  // advances, so none of them is still on its way.
  const AppliedState applied = parts_.kv_store.applied_state();
  const Point state = parts_.PointOf(applied);
  // A new backup starts at `state`. No restore needs earlier entries, which may lack timestamps.
  if (!HasJoinedTimeline()) RETURN_IF_ERROR(MoveHead(repository, state, applied.digest));
  // Stop after one RoundPeriod and write `head`, so that other members see the progress.
  const absl::Duration deadline = parts_.runtime.Uptime() + RoundPeriod(parts_.options);
  while (head_.last.index < state.index) {
    const std::optional<Journal::Entries> entries = journal_.ReadAfter(head_.last.index);
    if (!entries) break;
    RETURN_IF_ERROR(MoveHead(repository, entries->segment.from, entries->digest_before));
    RETURN_IF_ERROR(repository.WriteSegment(entries->segment, entries->bytes));
    SetLastPoint(head_, entries->segment.to, entries->digest);
    journal_.DropThrough(head_.last.index);
    if (parts_.runtime.Uptime() >= deadline) return WriteHead(repository);
  }
  if (head_.last.index <= state.index) RETURN_IF_ERROR(MoveHead(repository, state, applied.digest));
  RETURN_IF_ERROR(WriteHead(repository));
  if (head_is_postponed_ || !HeartbeatIsDue()) return absl::OkStatus();
  // If the cluster is idle, advance the time in `head`. Use a linearizable read to confirm that it
  // is idle, because this member may be partitioned.
  parts_.replica.Read(kQuorumTimeout, [this, state, now = parts_.Now()](const ReadResult& result) {
    if (result.error != ReplicaError::kNone) return;
    loop_->Post([this, state, now] {
      if (head_.last.index != state.index || parts_.kv_store.applied().index != state.index) return;
      if (!HeartbeatIsDue()) return;  // An earlier read has already updated the time.
      head_.last.time = now;
      Round();
    });
  });
  return absl::OkStatus();
}

// Advances head_.last to `to`, recording any skipped entries as a gap. If head_ is already at `to`
// with a different digest, the log has forked, so this calls LeaveTimeline.
absl::Status Uploader::MoveHead(const Repository& repository, const Point& to, uint64_t digest) {
  if (to.index == head_.last.index) {
    return digest == head_.digest ? absl::OkStatus() : LeaveTimeline(repository, std::nullopt);
  }
  if (HasJoinedTimeline()) {
    COVER("backup.gap");
    spdlog::warn(
        "backup: this member cannot upload log entries {} to {} because it was restarted or its "
        "journal was full; unless another member has them, the backup has a gap after {}",
        head_.last.index + 1, to.index, PointText(head_.last));
  }
  head_.gap_after = head_.last.index;
  head_.gap_through = filled_through_ = to.index;
  SetLastPoint(head_, to, digest);
  return absl::OkStatus();
}

absl::Status Uploader::WriteHead(const Repository& repository) {
  const BaseManager::Findings found = bases_.findings();
  if (found.chain_end) {
    const bool continues = found.complete && found.chain_end->index >= head_.gap_through;
    // Update the restorable range, except while the base manager hasn't checked the latest gap or
    // its newest base is ahead of head_.last.
    if (!found.complete || (continues && found.chain_end->index <= head_.last.index)) {
      head_.restorable = found.complete ? head_.last : *found.chain_end;
      head_.first = found.first;
      head_.promised = found.promised;
    }
    head_.corrupt = found.corrupt;
    head_.verified = found.verified;
  }
  if (found.hash.index > head_.hash.index && found.hash.index <= head_.last.index) {
    head_.hash = found.hash;
  }
  head_.uploader = parts_.replica.id();
  ASSIGN_OR_RETURN(const Lineage lineage, Lineage::Read(parts_.kv_store.Latest()));
  head_.landmark = lineage.LandmarkAt(head_.last.index);
  // Only the leader records which other clusters it has seen, because that record proves that this
  // cluster was still alive. A member without a quorum may have outlived its cluster.
  if (parts_.replica.leading()) {
    head_.relations = other_clusters_.Update(head_.relations.value_or(Relations()));
  }
  if (head_ == stored_ && head_authenticity_.ok()) return absl::OkStatus();
  // Only `head` has to wait. The segments are already stored, and a restore finds them without it.
  head_is_postponed_ = parts_.runtime.Uptime() < HeadWritableAt();
  if (head_is_postponed_) return head_write_status_;
  head_write_status_ = repository.WriteHead(head_);
  head_touched_at_ = parts_.runtime.Uptime();
  RETURN_IF_ERROR(head_write_status_);
  if (stored_.uploader != head_.uploader) {
    spdlog::info("backup: this member is now the uploader: url={}", repository.UrlOf(""));
  }
  stored_ = head_;
  stored_since_ = parts_.runtime.Uptime();
  head_authenticity_ = absl::OkStatus();
  return absl::OkStatus();
}

void Uploader::Describe(kvd::v1::MemberStatus& member) const {
  kvd::v1::ContinuousBackup& status = *member.mutable_backup();
  const AppliedState state = parts_.kv_store.applied_state();
  const std::string bases_error = bases_.findings().error;
  const MutexLock lock(mutex_);
  const Point& restorable = published_.head.restorable;
  status.set_uploads(uploads_ && published_.head.uploader == parts_.replica.id());
  status.set_uploads_alone(parts_.runtime.Uptime() < published_.alone_until);
  status.set_url(absl::CHexEscape(parts_.options.url.substr(0, parts_.options.url.find('?'))));
  status.set_restorable_time(absl::ToUnixSeconds(restorable.time));
  status.set_restorable_revision(restorable.revision);
  status.set_first_time(absl::ToUnixSeconds(published_.head.first.time));
  status.set_first_revision(published_.head.first.revision);
  status.set_has_hole(published_.head.HasRetentionGap());
  status.set_timeline(published_.timeline);
  for (const uint64_t id : published_.other_timelines) status.add_other_timelines(id);
  for (const uint64_t id : published_.other_clusters) status.add_other_clusters(id);
  for (const uint64_t id : published_.competing_backups) status.add_competing_backups(id);
  if (!IsRestorable(state, published_.head)) {
    const absl::Time now = parts_.Now();
    const absl::Time since =
        std::max(restorable.time, now - (parts_.runtime.Uptime() - published_.complete_at));
    // Use the absolute value, so that the lag stays positive if the clock has jumped back.
    status.set_lag_seconds(1 + absl::ToInt64Seconds(absl::AbsDuration(now - since)));
  }
  status.set_verified_time(absl::ToUnixSeconds(published_.head.verified));
  status.set_error(published_.error.empty() ? bases_error : published_.error);
  status.set_encrypted(encrypts_);
  status.set_interval_seconds(std::max<int64_t>(1, absl::ToInt64Seconds(parts_.options.interval)));
  status.set_verify_interval_seconds(absl::ToInt64Seconds(parts_.options.verify_interval));
}

}  // namespace kv::backup
