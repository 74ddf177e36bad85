// The slow work of the member that uploads: it checks the chains, makes bases, deletes
// expired objects, records hashes of the state, and verifies the archive.
//
// It has a sequence of its own, so that log entries are uploaded meanwhile. It decides by what the
// store lists, and so repairs an archive whose objects somebody has deleted. Thread-safe.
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
  void Close();  // Waits for the running task.

  // Call it after each round of the Uploader, with the head if it is this member's turn. Begins the
  // work that is due. Without a head, it stops its work and forgets its findings.
  void Follow(const std::optional<BackupHead>& head, uint64_t timeline = 0);

  struct Findings {
    std::optional<Point> chain_end;  // Of the newest base. Nothing: not checked yet.
    bool complete = false;           // That chain reached the head.
    EntryClaim suspect;  // An entry of another history in the archive, or else its last entry.
    // The next five are for the fields of BackupHead.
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
  // Returns false once the member stops, its turn ends, or most of the spare disk space is gone.
  std::function<bool()> CancelIfDiskIsLow() const;

  // On the loop.
  void Work();
  absl::Status TryWork();
  void Finish(const absl::Status& status);
  absl::StatusOr<Repository> OpenRepository() const;
  absl::StatusOr<Inventory> Check(const Repository& repository, bool scrubs);
  std::string WhyNewBase(const Repository& repository,
                         const Inventory& inventory);  // Empty: no reason.
  absl::Status BeginBase(const Repository& repository, std::vector<Base> usable);
  absl::Status ContinueBase();
  absl::Status RecordHash();
  absl::Status Verify(const Repository& repository);

  const Parts& parts_;
  const std::function<void()> changed_;

  // Owned by the loop. Durations are uptimes.
  absl::Duration next_check_;
  absl::Duration next_hash_;
  absl::Duration next_verification_;
  absl::Duration next_try_;
  absl::Duration backoff_;
  Index scrub_from_ = UINT64_MAX;
  std::vector<std::string> logged_damage_;
  Base newest_;  // The newest usable base, and since when this member knows it.
  absl::Duration newest_since_;
  std::string checked_key_;    // The id of the key at the last check.
  absl::Status expired_;       // The result of the last retention,
  absl::Status verification_;  // and of the last verification.
  bool damaged_ = false;       // The next base must upload all its files.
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
