#include "server/ops/backup/base_manager.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/coverage.h"
#include "proto/etcd/rpc.pb.h"
#include "storage/backup/chain.h"

namespace kv::backup {
namespace {

// These are multiples of --backup-interval: the time between checks of the store, the time between
// state hashes, and the longest backoff after an error.
constexpr int kCheckIntervals = 60;
constexpr int kHashIntervals = 6;
constexpr int kBackoffIntervalsMax = 6;
constexpr int kHashPauseFactor = 100;  // Hashing may use 1/100 of a thread's time.
// A failed verification is retried after verify_interval / 24.
constexpr int kVerificationTries = 24;
constexpr absl::Duration kVerificationTimeout = absl::Hours(4);

// Estimates the download time during a restore, assuming only 50 MB/s.
absl::Duration DownloadTime(uint64_t bytes) { return absl::Nanoseconds(20) * bytes; }
// Whether the log has grown so long since the last base (full snapshot) that a new base is
// worthwhile. The estimate assumes 20 us per entry and 20 ms per segment, plus the download.
bool ReplayTakesTooLong(const Chain& chain, const BaseManifest& base) {
  absl::Duration replay = absl::Microseconds(20) * (chain.end.index - chain.begin.index);
  for (const Segment& segment : chain.segments) {
    replay += absl::Milliseconds(20) + DownloadTime(segment.stored_bytes);
  }
  return replay > std::max(absl::Minutes(3), 2 * DownloadTime(base.snapshot.TotalBytes()));
}

absl::Status AddContext(std::string_view what, const absl::Status& status) {
  return status.ok() ? status : MakeStatus(status.code(), "{}: {}", what, Message(status));
}

// Returns the name of the corrupt object that `error` reports. If it reports none, RocksDB has
// rejected the files of `base`, so that base is returned.
std::string CorruptObjectName(const Repository& repository, const absl::Status& error,
                              const Base& base) {
  const std::string folder = repository.UrlOf("");
  const std::string url = kCorruptObjectTag.SubjectOf(error).value_or("");
  return url.starts_with(folder) ? url.substr(folder.size()) : base.Name();
}

absl::Status NoSpaceError() {
  return absl::ResourceExhaustedError("this member is low on disk space; enlarge its disk");
}

std::string CheckpointPath(const Parts& parts) { return parts.directory + "/base"; }

}  // namespace

BaseManager::BaseManager(const Parts& parts, std::function<void()> changed)
    : parts_(parts), changed_(std::move(changed)), loop_(parts.runtime.NewSequence("bases")) {}

void BaseManager::Close() {
  {
    const MutexLock lock(mutex_);
    interrupted_ = closed_ = true;
  }
  loop_->Stop();
}

void BaseManager::Follow(const std::optional<BackupHead>& head, uint64_t timeline) {
  const MutexLock lock(mutex_);
  head_ = head;
  if (!head) {
    findings_ = {};
    interrupted_ = true;
  } else if (!working_ && !closed_) {
    working_ = true;
    timeline_ = timeline;
    interrupted_ = false;
    loop_->Post([this] { Work(); });
  }
}

BaseManager::Findings BaseManager::findings() const {
  const MutexLock lock(mutex_);
  return findings_;
}

void BaseManager::Report(const std::function<void(Findings&)>& change) {
  const MutexLock lock(mutex_);
  if (!interrupted_) change(findings_);
}

bool BaseManager::IsOurTurn() const {
  const MutexLock lock(mutex_);
  return !interrupted_;
}

// Whether the backup isn't known to be complete, or has a gap that the last Check didn't cover.
bool BaseManager::NeedsCheck() const {
  const MutexLock lock(mutex_);
  return !findings_.complete || findings_.chain_end->index < head_->gap_through;
}

// Disk space counts as low once only 1/8 of the space that is spare now remains. Both checkpoints
// and verifications use up space.
std::function<bool()> BaseManager::CancelIfDiskIsLow() const {
  return [this, min_spare_bytes = parts_.options.spare_bytes() / 8] {
    return IsOurTurn() && parts_.options.spare_bytes() > min_spare_bytes;
  };
}

void BaseManager::Work() {
  if (IsOurTurn() && parts_.runtime.Uptime() >= next_try_) {
    const absl::Status status = upload_ ? ContinueBase() : TryWork();
    // A base is uploaded one step at a time, so repost this task until the upload is complete.
    if (status.ok() && upload_) return loop_->Post([this] { Work(); });
    Finish(status);
  }
  upload_.reset();
  // If BeginBase has run, delete the checkpoint that it created.
  if (upload_may_continue_) {
    upload_may_continue_ = nullptr;
    RemoveDirectory(parts_.env, CheckpointPath(parts_)).IgnoreError();
  }
  const MutexLock lock(mutex_);
  working_ = false;
}

void BaseManager::Finish(const absl::Status& status) {
  const absl::Duration now = parts_.runtime.Uptime();
  const absl::Duration interval = parts_.options.interval;
  backoff_ = status.ok() ? absl::ZeroDuration()
                         : std::clamp(2 * backoff_, interval / 2, kBackoffIntervalsMax * interval);
  next_try_ = now + std::max(backoff_, interval / 4);
  if (!status.ok()) next_check_ = now;
  absl::Status shown = absl::IsAborted(status) ? absl::OkStatus() : status;
  shown.Update(verification_status_);
  shown.Update(deletion_status_);
  const std::string error(Message(shown));
  if (!shown.ok() && IsOurTurn() && error != findings().error && error_limit_.Allow(now)) {
    spdlog::warn("backup: {}", error);
  }
  Report([&error](Findings& found) { found.error = error; });
}

absl::Status BaseManager::TryWork() {
  const Options& options = parts_.options;
  // Don't create a base (full snapshot) during a CORRUPT alarm, because a corrupt base would
  // eventually replace the good ones. This applies whichever member the alarm names, because that
  // member may be the only one with correct data.
  if (HasAlarm(*parts_.kv_store.maintenance(), etcdserverpb::CORRUPT)) {
    return absl::FailedPreconditionError("cannot create a base while the CORRUPT alarm is active");
  }
  ASSIGN_OR_RETURN(const Repository repository, OpenRepository());
  const absl::Duration now = parts_.runtime.Uptime();
  absl::Status made;
  if (now >= next_check_ || NeedsCheck() || repository.keys().id() != checked_key_) {
    checked_key_ = repository.keys().id();
    next_check_ =
        now + std::min(kCheckIntervals * options.interval, BaseInterval(options.retention) / 2);
    // Scrub (reread old segments to find silent corruption) only while the backup is healthy.
    const bool scrubs = !NeedsCheck() && backoff_ == absl::ZeroDuration();
    ASSIGN_OR_RETURN(const Inventory inventory, Check(repository, scrubs));
    const std::string reason = WhyNewBase(repository, inventory);
    deletion_status_ = AddContext("cannot delete expired objects",
                                  DeleteExpired(repository, inventory, options.retention,
                                                parts_.Now(), now - std::min(now, newest_since_),
                                                options.verify_interval != absl::ZeroDuration()));
    if (!reason.empty()) {
      if (backoff_ == absl::ZeroDuration()) {
        spdlog::info("backup: creating a base because {}", reason);
      }
      made = AddContext("cannot create a base", BeginBase(repository, inventory.bases));
      if (made.ok() || corrupt_ || NeedsCheck()) return made;
    }
  }
  // If BeginBase failed, skip hashing the local state. Verification can still run, because it reads
  // only the backup.
  if (made.ok() && now >= next_hash_) made = RecordHash();
  if (options.verify_interval == absl::ZeroDuration() ||
      absl::AbsDuration(parts_.Now() - findings().verified) < options.verify_interval) {
    verification_status_ = absl::OkStatus();
  } else if (now >= next_verification_) {
    verification_status_ = AddContext("verification failed", Verify(repository));
  }
  return made;
}

absl::StatusOr<Repository> BaseManager::OpenRepository() const {
  uint64_t timeline = 0;
  {
    const MutexLock lock(mutex_);
    timeline = timeline_;
  }
  return parts_.OpenRepository(timeline);
}

absl::StatusOr<Inventory> BaseManager::Check(const Repository& repository, bool scrubs) {
  BackupHead head;
  {
    const MutexLock lock(mutex_);
    if (interrupted_) return absl::AbortedError("this member is no longer the uploader");
    head = *head_;
    head.promised = std::max(head.promised, findings_.promised);
    if (findings_.chain_end) head.corrupt = findings_.corrupt;
  }
  ASSIGN_OR_RETURN(const Lineage lineage, Lineage::Read(parts_.kv_store.Latest()));
  // Among the entries that the inventory reads, find the first that conflicts with the local log.
  // If none does, keep the newest.
  EntryClaim suspect;
  bool diverged = false;
  const auto visit = [&](const EntryClaim& claim) {
    if (diverged) return;
    diverged = lineage.Compare(claim) == Lineage::Match::kDiverged;
    if (diverged || claim.index > suspect.index) suspect = claim;
  };
  ASSIGN_OR_RETURN(
      Inventory inventory,
      TakeInventory(repository,
                    {.head = head, .scrub_from = scrubs ? scrub_from_ : 0, .visit = visit}));
  if (scrubs) scrub_from_ = inventory.scrub_next;
  if (logged_corruption_ != inventory.corruption) {
    logged_corruption_ = inventory.corruption;
    for (const std::string& corruption : inventory.corruption) {
      spdlog::warn("backup: {}", corruption);
    }
  }
  const auto chains = FindChains(inventory.bases, inventory.segments, head.last);
  const Chain chain = chains.empty() ? Chain() : chains.back();
  if (head.promised == 0 && !chains.empty()) head.promised = chains.front().begin.index;
  // `first` is the oldest state that is reported as restorable. Advance it to the newest base whose
  // retention has ended, because older states may be deleted at any time.
  Point first = chain.begin;
  for (const Base& base : inventory.bases) {
    if (parts_.Now() - base.created < parts_.options.retention) continue;
    head.promised = std::max(head.promised, base.at.index);
    if (base.at.index > first.index) first = base.at;
  }
  Report([&](Findings& found) {
    found.chain_end = chain.end;
    found.complete = chain.end.index != 0 && chain.end.index >= head.last.index;
    found.suspect = suspect;
    found.first = first;
    found.promised = head.promised;
    found.corrupt = inventory.corrupt;
    found.verified = LastVerified(chain, inventory.verifications);
  });
  changed_();
  if (diverged) return absl::AbortedError("the backup contains objects from a different history");
  return inventory;
}

std::string BaseManager::WhyNewBase(const Repository& repository, const Inventory& inventory) {
  const std::vector<Base>& bases = inventory.bases;
  const std::vector<Verification>& verifications = inventory.verifications;
  if (corrupt_) return "verification found corruption";
  if (bases.empty()) return "the backup has no usable base";
  const Base& newest = bases.back();
  if (newest_.serial != newest.serial) newest_since_ = parts_.runtime.Uptime();
  newest_ = newest;
  if (newest.serial != inventory.listed_bases.back().serial) return "the latest base is not usable";
  const Chain chain = FindChains({newest}, inventory.segments, {}).front();
  const Index applied = parts_.kv_store.applied().index;
  if (const Findings found = findings();
      !found.complete || chain.end.index < found.chain_end->index) {
    return fmt::format("log entry {} is not in the backup", chain.end.index + 1);
  }
  // This member lags behind the newest base, so it could only create an older one.
  if (newest.at.index > applied) return "";
  if (newest.at.index < parts_.backend.LastMismatch()) {
    return "the latest base may contain inconsistent data";
  }
  if (inventory.newest.key_id != repository.keys().id()) return "the encryption key has changed";
  if (ReplayTakesTooLong(chain, inventory.newest)) return "a restore would replay too many changes";
  const absl::Duration age = absl::AbsDuration(parts_.Now() - newest.created);
  // Renew even an unchanged base, because the store may move old objects to cold storage.
  if (age >= parts_.options.retention) return "the latest base is older than the retention period";
  // Renew an old base, so that older states can expire. That is pointless if the cluster is idle
  // and every base either holds the current state or would be kept anyway.
  const bool is_old = age >= BaseInterval(parts_.options.retention);
  const bool is_only_state = std::ranges::all_of(bases, [&](const Base& base) {
    // Retention keeps the last verified base, or the oldest one until a verification has run.
    const bool kept_by_retention =
        verifications.empty()
            ? &base == &bases.front() && parts_.options.verify_interval != absl::ZeroDuration()
            : verifications.back().IsOf(base);
    return base.at.index == applied || (&base != &newest && kept_by_retention);
  });
  return is_old && !is_only_state ? "the latest base is due for renewal" : "";
}

absl::Status BaseManager::BeginBase(const Repository& repository, std::vector<Base> usable) {
  const std::string path = CheckpointPath(parts_);
  upload_may_continue_ = CancelIfDiskIsLow();
  // Check the space first: Checkpoint flushes, and a flush to a full disk exits the process.
  if (!upload_may_continue_()) return NoSpaceError();
  upload_begun_ = parts_.runtime.Uptime();
  RETURN_IF_ERROR(RemoveDirectory(parts_.env, path));
  ASSIGN_OR_RETURN(const View view, parts_.backend.Checkpoint(path));
  Point at = parts_.PointOf(view.applied_state());
  ASSIGN_OR_RETURN(const uint32_t hash,
                   view.WithCancel([this] { return IsOurTurn(); }).HashState());
  ASSIGN_OR_RETURN(const Lineage lineage, Lineage::Read(view));
  // The new base reuses files of the `usable` bases, so exclude any that are expired or may be
  // corrupt.
  std::erase_if(usable, [this](const Base& base) {
    return corrupt_ || absl::AbsDuration(parts_.Now() - base.created) >= parts_.options.retention;
  });
  ASSIGN_OR_RETURN(upload_,
                   BaseUpload::Begin(
                       repository,
                       {parts_.env, path, at, hash, parts_.Now(), view.applied_state().applied.term,
                        parts_.kv_store.Ancestors(), lineage.LandmarkAt(at.index)},
                       usable));
  return absl::OkStatus();
}

absl::Status BaseManager::ContinueBase() {
  if (!upload_may_continue_()) return AddContext("cannot create a base", NoSpaceError());
  const absl::StatusOr<bool> complete = upload_->Step();
  parts_.backend.CheckSourceFiles(complete.status());
  if (!complete.value_or(false)) return AddContext("cannot create a base", complete.status());
  spdlog::info("backup: base uploaded: revision={} bytes={} uploaded_bytes={} took={}ms",
               upload_->base().at.revision, upload_->bytes(), upload_->uploaded_bytes(),
               absl::ToInt64Milliseconds(parts_.runtime.Uptime() - upload_begun_));
  if (corrupt_) {
    corrupt_ = false;
    verification_status_ = absl::DataLossError(
        "verification found corruption, so older states may be lost; a new base was created, which "
        "you can check with \"kvctl backup verify\"");
  }
  // Allow a verification right away, because the new base may begin an unverified chain.
  if (verification_status_.ok()) next_verification_ = {};
  newest_ = upload_->base();
  newest_since_ = parts_.runtime.Uptime();
  // Postpone the next check, so that another base cannot delay a verification that is due.
  next_check_ = std::max(next_check_, newest_since_ + parts_.options.interval);
  upload_.reset();
  ASSIGN_OR_RETURN(const Repository repository, OpenRepository());
  return Check(repository, /*scrubs=*/false).status();
}

absl::Status BaseManager::RecordHash() {
  const absl::Duration begun = parts_.runtime.Uptime();
  const View view = parts_.kv_store.Latest().WithCancel([this] { return IsOurTurn(); });
  const Index index = view.applied_state().applied.index;
  if (index == findings().hash.index) return absl::OkStatus();
  ASSIGN_OR_RETURN(const uint32_t hash, view.HashState());
  Report([&](Findings& found) { found.hash = {index, hash}; });
  next_hash_ = begun + std::max(kHashIntervals * parts_.options.interval,
                                kHashPauseFactor * (parts_.runtime.Uptime() - begun));
  return absl::OkStatus();
}

absl::Status BaseManager::Verify(const Repository& repository) {
  const absl::Duration begun = parts_.runtime.Uptime();
  const absl::Duration interval = parts_.options.verify_interval;
  next_verification_ = begun + interval / kVerificationTries;
  if (parts_.options.spare_bytes() < parts_.kv_store.mvcc()->SizeOnDisk() * 3 / 2) {
    return absl::ResourceExhaustedError(
        "not enough disk space for a second copy of the data; enlarge the disk, or run \"kvctl "
        "backup verify\" regularly on another machine");
  }
  // No base can be created during a verification, so cancel it if the backup develops a gap that
  // needs a new base, or if it runs too long.
  const auto wanted = [&, may_continue = CancelIfDiskIsLow()] {
    return may_continue() && !NeedsCheck() &&
           parts_.runtime.Uptime() - begun < kVerificationTimeout;
  };
  const std::string path = parts_.directory + "/verification";
  absl::Status status = parts_.options.verify(repository.cluster_id(), path,
                                              parts_.Now() - parts_.options.now(), wanted);
  RemoveDirectory(parts_.env, path).IgnoreError();
  next_check_ = begun;
  // Don't report the failure if a gap or a change of uploader may have caused it. Retry instead.
  if (!status.ok() && NeedsCheck()) {
    next_verification_ = begun;
    return absl::OkStatus();
  }
  corrupt_ = absl::IsDataLoss(status);
  if (corrupt_) {
    Report([&](Findings& found) {
      found.corrupt.push_back(CorruptObjectName(repository, status, newest_));
    });
  }
  RETURN_IF_ERROR(status);
  Report([this](Findings& found) { found.verified = parts_.Now(); });
  changed_();
  COVER("backup.verified");
  spdlog::info("backup: verification succeeded: took={}ms",
               absl::ToInt64Milliseconds(parts_.runtime.Uptime() - begun));
  return absl::OkStatus();
}

}  // namespace kv::backup
