// The slow work of the member that uploads: it checks the chains, makes bases, deletes expired
// objects, records hashes of the state, and verifies the backup.
//
// It has a sequence of its own, so that log entries are uploaded meanwhile. It decides by what the
// store lists, and so repairs a backup whose objects somebody has deleted. Thread-safe.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/log_limit.h"
#include "base/mutex.h"
#include "server/backup/options.h"
#include "storage/backup/base_upload.h"
#include "storage/backup/retention.h"

namespace kv::backup {

class Bases {
 public:
  // Calls `changed` on its sequence when there are new findings for the head.
  Bases(const Parts& parts, std::function<void()> changed);
  void Close();  // Waits until the running task has finished.

  // Call it after each round of the Uploader, with the head if it is this member's turn. Begins the
  // work that is due. Without a head, it stops its work and forgets its findings.
  void Follow(const std::optional<BackupHead>& head, uint64_t timeline = 0);

  struct Findings {
    std::optional<Point> chain_end;  // The end of the newest chain. Not set before the first check.
    bool complete = false;           // Whether the newest chain reached the head.
    EntryClaim suspect;  // An entry of another history, or else the newest entry that was read.
    // The Uploader copies the next five fields into BackupHead.
    Point first;
    Index promised = 0;
    std::vector<std::string> damaged;
    RecordedHash hash;
    absl::Time verified = absl::UnixEpoch();
    std::string error;
  };
  Findings findings() const;

 private:
  bool IsOurTurn() const;
  bool NeedsCheck() const;
  void Report(const std::function<void(Findings&)>& change);
  // The returned function yields false once the member stops, its turn ends, or disk space is low.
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
  Index scrub_from_ = UINT64_MAX;
  std::vector<std::string> logged_damage_;
  Base newest_;  // The newest usable base. This member first saw it at newest_since_.
  absl::Duration newest_since_;
  std::string checked_key_;    // The id of the key at the last check.
  absl::Status expired_;       // The result of the last DeleteExpired.
  absl::Status verification_;  // The result of the last verification.
  bool damaged_ = false;       // If true, the next base must upload all its files again.
  std::optional<BaseUpload> upload_;
  std::function<bool()> upload_wanted_;
  absl::Duration upload_begun_;
  LogLimit error_limit_{.interval = absl::Minutes(10), .burst = 3};

  mutable Mutex mutex_;
  std::optional<BackupHead> head_ ABSL_GUARDED_BY(mutex_);
  uint64_t timeline_ ABSL_GUARDED_BY(mutex_) = 0;
  Findings findings_ ABSL_GUARDED_BY(mutex_);
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  bool working_ ABSL_GUARDED_BY(mutex_) = false;
  bool interrupted_ ABSL_GUARDED_BY(mutex_) = false;  // The turn has ended since the work began.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::backup
