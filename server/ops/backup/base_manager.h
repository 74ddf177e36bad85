// Runs the slow backup tasks on the uploading member: creating bases (full snapshots), deleting
// expired objects, recording state hashes, and verifying the backup.
//
// These tasks have their own loop so that they don't delay log uploads. They also list the store to
// find gaps, so a backup that has lost objects is repaired automatically. Thread-safe.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/log_limit.h"
#include "base/mutex.h"
#include "server/ops/backup/options.h"
#include "storage/backup/base_upload.h"
#include "storage/backup/retention.h"

namespace kv::backup {

class BaseManager {
 public:
  // Calls `changed` on this object's loop when findings() has changed in a way that the Uploader
  // should record in the backup's `head` object.
  BaseManager(const Parts& parts, std::function<void()> changed);
  void Close();  // Waits until the running task has finished.

  // Call it after each upload round. If this member is the uploader, pass the backup's `head`
  // object to start the work that is due. Pass nullopt to cancel the work and clear findings().
  void Follow(const std::optional<BackupHead>& head, uint64_t timeline = 0);

  // What the tasks have learned about the backup. A chain is a base plus the log segments that
  // continue it without a gap.
  struct Findings {
    std::optional<Point> chain_end;  // The end of the newest chain. Not set before the first check.
    bool complete = false;           // Whether the newest chain reaches BackupHead::last.
    // An uploaded entry that conflicts with the local log or, if none was found, the newest entry
    // that was read. The Uploader checks it to detect a forked log.
    EntryClaim suspect;
    // The Uploader copies the next five fields into BackupHead.
    Point first;
    Index promised = 0;
    std::vector<std::string> corrupt;
    RecordedHash hash;
    absl::Time verified = absl::UnixEpoch();
    std::string error;
  };
  Findings findings() const;

 private:
  bool IsOurTurn() const;
  bool NeedsCheck() const;
  void Report(const std::function<void(Findings&)>& change);
  // Returns a predicate that turns false when this member stops uploading or disk space gets low.
  std::function<bool()> CancelIfDiskIsLow() const;

  // These functions run on the loop.
  void Work();
  absl::Status TryWork();
  void Finish(const absl::Status& status);
  absl::StatusOr<Repository> OpenRepository() const;
  absl::StatusOr<Inventory> Check(const Repository& repository, bool scrubs);
  // Returns the reason for a new base, or "" if none is needed.
  std::string WhyNewBase(const Repository& repository, const Inventory& inventory);
  absl::Status BeginBase(const Repository& repository, std::vector<Base> usable);
  absl::Status ContinueBase();
  absl::Status RecordHash();
  absl::Status Verify(const Repository& repository);

  const Parts& parts_;
  const std::function<void()> changed_;

  // The loop owns these fields. Points in time are values of Runtime::Uptime.
  absl::Duration next_check_;
  absl::Duration next_hash_;
  absl::Duration next_verification_;
  absl::Duration next_try_;
  absl::Duration backoff_;
  // The log index at which the next Check resumes rereading segments to find silent corruption.
  Index scrub_from_ = UINT64_MAX;
  std::vector<std::string> logged_corruption_;
  Base newest_;  // The newest usable base. This member first saw it at newest_since_.
  absl::Duration newest_since_;
  std::string checked_key_;       // The id of the encryption key at the last Check.
  absl::Status deletion_status_;  // The result of the last DeleteExpired.
  absl::Status verification_status_;
  bool corrupt_ = false;  // Verification found corruption, so the next base reuses no files.
  std::optional<BaseUpload> upload_;
  std::function<bool()> upload_may_continue_;
  absl::Duration upload_begun_;
  LogLimit error_limit_{.interval = absl::Minutes(10), .burst = 3};

  mutable Mutex mutex_;
  std::optional<BackupHead> head_ ABSL_GUARDED_BY(mutex_);
  uint64_t timeline_ ABSL_GUARDED_BY(mutex_) = 0;
  Findings findings_ ABSL_GUARDED_BY(mutex_);
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  bool working_ ABSL_GUARDED_BY(mutex_) = false;
  bool interrupted_ ABSL_GUARDED_BY(mutex_) = false;  // Follow or Close has cancelled the work.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::backup
