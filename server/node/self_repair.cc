#include "server/node/self_repair.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "base/mark.h"
#include "base/status.h"
#include "server/node/peer_watch.h"
#include "server/replica/snapshot_transfer.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr absl::Duration kFileCheckInterval = absl::Seconds(5);
constexpr absl::Duration kDamageSurveyInterval = absl::Seconds(1);

}  // namespace

void SelfRepair::Watch(Replica& replica, KvMachine& machine, LogStore& log) {
  replica_ = &replica;
  machine_ = &machine;
  log_ = &log;
  if (context_.config.scrub_interval > absl::ZeroDuration()) {
    scrubber_.emplace(context_.runtime, context_.config.scrub_interval, [&machine, &log] {
      const std::shared_ptr<const Database> unowned(std::shared_ptr<void>(), &log.database());
      return std::vector{unowned, machine.database()};
    });
  }
  StartScrubber();
  context_.After(kFileCheckInterval, [this] { CheckFiles(); });
  OnChange();
}

void SelfRepair::Close() {
  closed_ = true;
  scrubber_.reset();
}

void SelfRepair::StartScrubber() {
  if (!scrubber_ || MUTANT("repair.no_scrubber")) return;
  const auto ended = [this, after_rewrite = rewritten_](const absl::Status& result) {
    if (!IsRunning() || absl::IsDataLoss(result)) return;
    if (!result.ok()) {
      return context_.Warn(
          fmt::format("the scrubber could not read all files: {}", Message(result)));
    }
    health_.last_scrub = context_.config.now();
    Publish();
    disk_.state_damage().OnFilesVerified();
    const bool log_is_sound = after_rewrite && rewritten_ && disk_.CheckSmallFiles() &&
                              log_->database().CheckFilesExist().ok();
    if (log_is_sound) disk_.WithdrawLogDamage(/*repaired=*/true);
  };
  scrubber_->Start(OnLoop(context_.handle, ended));
}

// Periodically looks for missing or damaged files. Each check reports damage as a side effect.
void SelfRepair::CheckFiles() {
  log_->database().CheckFilesExist().IgnoreError();
  machine_->database()->CheckFilesExist().IgnoreError();
  disk_.CheckSmallFiles();
  // Keep damaged/ until this member has data again. Right after rejoining it has none.
  const ReplicaStatus status = replica_->Status();
  const bool has_data = status.applied != cluster::kFoundingPosition && status.core.leader != 0 &&
                        status.core.members.IsVoter(replica_->id());
  if (has_data && !disk_.history().damaged()) disk_.RemoveDamagedFilesIfShort();
  context_.After(kFileCheckInterval, [this] { CheckFiles(); });
}

void SelfRepair::OnChange() {
  if (closed_) return;
  const repair::History& history = disk_.history();
  const bool log_damaged = !history.log_damage.empty();
  rewritten_ = rewritten_ && log_damaged;
  if (IsRunning()) {
    replica_->AllowRepair(!history.state_damage.empty() && !history.suspect);
    replica_->SetLogDamaged(log_damaged);
    // Flush the state from memory now, because the next start may be unable to replay the log.
    if (history.damaged()) machine_->Flush().IgnoreError();
    // Flush the log's memtable, unless its directory is gone: a failed write ends the process.
    if (log_damaged && FileExists(context_.env, disk_.Path("member/log")).value_or(false))
      log_->ReleaseBuffers().IgnoreError();
  }
  ++changes_;
  most_free_bytes_ = 0;
  if (!history.damaged()) health_ = {.last_scrub = health_.last_scrub};
  Publish();
  if (history.damaged()) Survey();
}

void SelfRepair::Survey() {
  SurveyAll(context_, read_self_(), {},
            [this, change = changes_](std::vector<cluster::PeerStatus> others) {
              if (closed_ || change != changes_) return;
              Decide(std::move(others));
              context_.loop->PostAfter(kDamageSurveyInterval, [this, change] {
                if (!closed_ && change == changes_) Survey();
              });
            });
}

void SelfRepair::Decide(std::vector<cluster::PeerStatus> others) {
  using Action = repair::Decision::Action;
  const NodeConfig& config = context_.config;
  repair::Decision decision =
      repair::DecideRepair({.self = read_self_(),
                            .others = std::move(others),
                            .history = disk_.history(),
                            .votes = IsRunning(),
                            .readable = IsRunning() && machine_->IsTrusted(),
                            .discovers = config.discovery.has_value(),
                            .missing_bytes = MissingBytes(),
                            .data_dir = config.data_dir,
                            .backup_url = config.backup.url,
                            .backup_key_file = config.backup.key_file});
  if (decision.next_step != health_.next_step) context_.Warn("damaged disk: " + decision.next_step);
  health_.next_step = std::move(decision.next_step);
  health_.needs_operator = decision.needs_operator;
  Publish();
  if (decision.action == Action::kGiveUpId) return disk_.EndAsDamaged();
  if (decision.action != Action::kRewrite || std::exchange(rewritten_, true)) return;
  disk_.Write(disk_.identity()).IgnoreError();  // Rewrite the identity. OnChange rewrote the log.
  StartScrubber();
}

// Returns how many more free bytes are needed to receive a snapshot as large as the current state.
uint64_t SelfRepair::MissingBytes() {
  if (!IsRunning() || !context_.config.measure_disk) return 0;
  const std::optional<DiskSpace> disk = context_.config.measure_disk();
  if (!disk) return 0;
  most_free_bytes_ = std::max(most_free_bytes_, disk->free);
  const uint64_t needed = machine_->SizeOnDisk() + SnapshotReceiver::kReservedBytes;
  return needed - std::min(needed, most_free_bytes_);
}

void SelfRepair::Publish() {
  const repair::History& history = disk_.history();
  const bool both = !history.log_damage.empty() && !history.state_damage.empty();
  health_.damage = history.log_damage + (both ? "; " : "") + history.state_damage;
  if (IsRunning() && disk_.state_damage().kind() == StateDamage::Kind::kStalled) {
    health_.damage += fmt::format("; the member cannot apply any write after revision {}",
                                  machine_->applied_state().revision);
  }
  health_.last_repair = history.last_repair;
  context_.SetDiskHealth(health_);
}

}  // namespace kv
