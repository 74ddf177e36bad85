#include "server/member/self_repair.h"

#include <fmt/format.h>

#include <algorithm>
#include <functional>
#include <utility>

#include "base/coverage.h"
#include "base/status.h"
#include "server/member/peer_watch.h"
#include "server/replica/snapshot_receiver.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr absl::Duration kFileCheckInterval = absl::Seconds(5);
constexpr absl::Duration kHaltedSurveyInterval = absl::Seconds(1);

}  // namespace

void SelfRepair::Watch(Replica& replica, KvStateMachine& machine, LogStore& log) {
  replica_ = &replica;
  machine_ = &machine;
  log_ = &log;
  trusts_checksums_ = !disk_.had_state_corruption();
  if (options_.scrub_interval > absl::ZeroDuration()) {
    scrubber_.emplace(context_.runtime, options_.scrub_interval, [&machine, &log] {
      // The log outlives the scrubber, so a non-owning shared_ptr to its database is enough.
      const std::shared_ptr<const Database> unowned(std::shared_ptr<void>(), &log.database());
      return std::vector{unowned, machine.backend().database()};
    });
  }
  StartScrubber();
  context_.StartNow(CheckFilesPeriodically());
  OnChange();
}

void SelfRepair::Close() {
  closed_ = true;
  scrubber_.reset();
  recheck_loop_.reset();
}

void SelfRepair::StartScrubber() {
  if (!scrubber_) return;
  const auto ended = [this](const absl::Status& result) {
    if (!IsRunning() || absl::IsDataLoss(result)) return;
    if (!result.ok()) {
      return context_.Warn(
          fmt::format("the scrubber could not read all files: {}", Message(result)));
    }
    health_.set_last_scrub_time(absl::ToUnixSeconds(context_.config.now()));
    Publish();
  };
  scrubber_->Start(OnLoop(context_.actor.handle(), ended));
}

// Periodically looks for missing or corrupt files. Each check reports corruption as a side effect.
Task<> SelfRepair::CheckFilesPeriodically() {
  // The first check also deletes the previous process's obsolete files, so a crash loop must reach
  // it.
  co_await context_.Sleep(absl::ZeroDuration());
  while (true) {
    log_->database().CheckFilesExist().IgnoreError();
    machine_->backend().database()->CheckFilesExist().IgnoreError();
    disk_.CheckSmallFiles();
    // Keep the corrupt files in damaged/ until this member has data again. Right after rejoining it
    // has none.
    const ReplicaStatus status = replica_->Status();
    const bool has_data = status.applied != cluster::kBootstrapPosition &&
                          status.core.leader != 0 && status.core.members.IsVoter(replica_->id());
    if (has_data && !disk_.repair_record().corrupt()) disk_.RemoveCorruptFilesIfLowOnSpace();
    co_await context_.Sleep(kFileCheckInterval);
  }
}

void SelfRepair::OnChange() {
  if (closed_) return;
  const repair::RepairRecord& repair_record = disk_.repair_record();
  const bool log_corrupt = !repair_record.log_corruption.empty();
  rewritten_ = rewritten_ && log_corrupt;
  if (IsRunning()) {
    replica_->AllowRepair(/*allowed=*/false);
    replica_->SetLogCorrupt(log_corrupt);
    disk_.recheck().Restart(repair_record.least_certain());
  }
  ++change_count_;
  most_free_bytes_ = 0;
  if (!repair_record.corrupt()) {
    health_.clear_next_step();
    health_.clear_needs_operator();
  }
  Publish();
  if (repair_record.corrupt()) context_.StartNow(Repair());
}

// Alternates between deciding what to do and rereading the corrupt files, until the finding is
// withdrawn or changes. After a change, OnChange starts the repair again if there is still a need.
Task<> SelfRepair::Repair() {
  while (true) {
    uint64_t change = change_count_;
    const cluster::NodeStatus self = read_self_();
    PeerStatuses others = co_await AwaitSurvey(context_, self);
    if (IsOutdated(change)) break;
    Decide(std::move(others));
    if (!IsRunning()) {
      // Until the member is running, Startup rereads the files, so only repeat the survey.
      co_await context_.Sleep(kHaltedSurveyInterval, NodePhase::kStopping);
      if (IsOutdated(change)) break;
      continue;
    }

    // If OnChange or Startup cancels the scheduled read, the coroutine ends here.
    co_await Await<bool>(
        [&](auto done) { disk_.recheck().Schedule(std::bind_front(std::move(done), true)); });
    if (closed_) break;
    if (!IsRunning()) continue;

    change = change_count_;
    const repair::RepairRecord repair_record = disk_.repair_record();
    const Intact intact =
        co_await context_.AwaitOnLoop<Intact>([&](auto done) { RereadFiles(std::move(done)); });
    // The recheck is able to detect this corruption, so trust it if it later finds the state
    // intact.
    trusts_checksums_ |= !intact.state && !repair_record.state_corruption.empty() &&
                         !repair_record.state_corruption.transient();
    if (IsOutdated(change) || repair_record != disk_.repair_record() || !IsRunning()) break;
    if (WithdrawIfDisproved(intact.log, intact.state)) break;
    const DiskErrorReport& finding = repair_record.least_certain();
    if (disk_.recheck().Record(finding) >= repair::TimeToConfirm(finding)) Confirm();
  }
  co_return absl::OkStatus();
}

// Rereads the files that were reported as corrupt, and calls `done`, both on another thread.
void SelfRepair::RereadFiles(absl::AnyInvocable<void(Intact) &&> done) {
  if (recheck_loop_ == nullptr) recheck_loop_ = context_.runtime.NewSequence("recheck");
  const bool recheck_log = disk_.log_corrupt() && disk_.CheckSmallFiles();
  recheck_loop_->Post([this, done = std::move(done), recheck_log,
                       finding = disk_.state_corruption().finding()]() mutable {
    bool state_intact = false;
    if (finding.kind == StateCorruption::Kind::kLost) {
      const auto opened = KvStateMachine::Open(
          ReadOnlyState(context_.env, disk_.storage(), context_.config.max_cluster_version));
      state_intact = opened.ok() && (*opened)->applied().index >= machine_->applied().index;
    } else if (finding.kind != StateCorruption::Kind::kNone) {
      state_intact = StateDirectory::CheckStateFile(context_.env, disk_.Path("member")).ok() &&
                     machine_->backend().database()->Recheck(finding.text).ok();
    }
    // Also check the values themselves, because a value may have been corrupted before its file
    // was checksummed.
    if (state_intact && !finding.transient()) {
      const View view = machine_->store().Latest().WithCancel([this] { return !closed_; });
      state_intact = view.CheckValues(View::Values::kAll).ok();
    }
    std::move(done)(
        {.log = recheck_log && log_->database().Recheck({}).ok(), .state = state_intact});
  });
}

// Withdraws a corruption finding if the recheck found the files intact. Returns true if it withdrew
// one or restarted the process. A withdrawal triggers OnChange.
bool SelfRepair::WithdrawIfDisproved(bool log_intact, bool state_intact) {
  using Kind = StateCorruption::Kind;
  // After confirmed, non-transient corruption the log may have lost entries, so it counts as intact
  // only once it has been rewritten from memory.
  const bool lost_entries =
      disk_.corruption_confirmed() && !disk_.repair_record().log_corruption.transient();
  if (log_intact && (rewritten_ || !lost_entries)) {
    disk_.WithdrawLogCorruption(/*repaired=*/lost_entries);
    StartScrubber();
    return true;
  }
  const StateCorruption::Finding finding = disk_.state_corruption().finding();
  if (finding.kind == Kind::kNone || finding.kind == Kind::kDiverged) return false;
  // True if this process has read corrupt data, as opposed to getting an I/O error or inheriting
  // the finding from an earlier run.
  const bool wrong_bytes = finding.kind != Kind::kRemembered && !finding.transient();
  if (!state_intact || (wrong_bytes && !trusts_checksums_)) return false;
  // The state machine is still applying entries, so it can continue without a restart.
  if (finding.kind <= Kind::kFiles) {
    COVER("repair.error_has_passed");
    trusts_checksums_ &= !wrong_bytes;
    disk_.state_corruption().Withdraw(finding.text);
    // If the same error recurs before the repair record is updated, the record doesn't change, and
    // nothing else would start the repair again.
    context_.actor.Post([this] { OnChange(); });
    StartScrubber();
    return true;
  }
  // The state machine has skipped entries, and only a restart replays them. That requires an intact
  // log.
  if (disk_.log_corrupt() && !log_intact) return false;
  COVER("repair.stall_has_passed");
  context_.process.Restart("repair: the state is readable again; restarting");
  return true;
}

// Called once the corruption has persisted long enough to be real. Allows a repair of the state,
// and writes what is still in memory to disk.
void SelfRepair::Confirm() {
  const repair::RepairRecord& repair_record = disk_.repair_record();
  replica_->AllowRepair(!repair_record.state_corruption.empty() && !repair_record.suspect);
  if (disk_.corruption_confirmed()) return;
  disk_.ConfirmCorruption();
  // Skip the flush if member/ is gone, because the failed write would stall a state machine whose
  // keys can still be exported.
  if (!FileExists(context_.env, disk_.Path("member")).value_or(true)) return;
  // Flush the state from memory now, because the next start may be unable to replay the log.
  machine_->Flush().IgnoreError();
  // Rewrite the log from its memtable. Skip this if its directory is gone, because a failed log
  // write ends the process.
  if (disk_.log_corrupt() && FileExists(context_.env, disk_.Path("member/log")).value_or(false))
    log_->ReleaseBuffers().IgnoreError();
}

void SelfRepair::Decide(PeerStatuses others) {
  using Action = repair::Decision::Action;
  repair::Decision decision =
      repair::DecideRepair({.self = read_self_(),
                            .others = std::move(others),
                            .repair_record = disk_.repair_record(),
                            .votes = IsRunning(),
                            .readable = IsRunning() && machine_->store().IsTrusted(),
                            .discovers = context_.config.discovery.has_value(),
                            .missing_bytes = MissingBytes(),
                            .data_dir = disk_.storage().data_dir,
                            .backup_url = options_.backup_url,
                            .backup_key_file = options_.backup_key_file,
                            .confirmed = disk_.corruption_confirmed() ||
                                         disk_.identity().state == cluster::State::kStale,
                            .outage = disk_.recheck().outage()});
  if (decision.next_step != health_.next_step())
    context_.Warn("disk corruption: " + decision.next_step);
  health_.set_next_step(std::move(decision.next_step));
  health_.set_needs_operator(decision.needs_operator);
  Publish();
  if (decision.action == Action::kRetireId) return disk_.RetireAsCorrupt();
  if (decision.action != Action::kRewrite || rewritten_) return;
  rewritten_ = true;
  // Only the identity is left to rewrite, because Confirm has already rewritten the log.
  disk_.Write(disk_.identity()).IgnoreError();
}

// Returns how many more free bytes are needed to receive a snapshot as large as the current state.
uint64_t SelfRepair::MissingBytes() {
  if (!IsRunning() || !disk_.storage().measure_disk) return 0;
  const std::optional<DiskSpace> disk = disk_.storage().measure_disk();
  if (!disk) return 0;
  most_free_bytes_ = std::max(most_free_bytes_, disk->free);
  const uint64_t needed = machine_->store().mvcc()->SizeOnDisk() + SnapshotReceiver::kReservedBytes;
  return needed - std::min(needed, most_free_bytes_);
}

void SelfRepair::Publish() {
  const repair::RepairRecord& repair_record = disk_.repair_record();
  const bool both =
      !repair_record.log_corruption.empty() && !repair_record.state_corruption.empty();
  health_.set_damage(repair_record.log_corruption.text + (both ? "; " : "") +
                     repair_record.state_corruption.text);
  if (IsRunning() && repair_record.corrupt() &&
      disk_.state_corruption().kind() == StateCorruption::Kind::kStalled) {
    *health_.mutable_damage() +=
        fmt::format("; the member cannot apply any write after revision {}",
                    machine_->store().applied_state().revision);
  }
  health_.set_last_repair_time(absl::ToUnixSeconds(repair_record.last_repair));
  context_.SetDiskHealth(health_);
}

}  // namespace kv
