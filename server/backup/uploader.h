// Uploads the continuous backup. It runs on every member, but normally only the leader uploads.
//
// In each round it reads the head of the archive. If it is this member's turn, it uploads the newer
// entries of its journal, and then a new head. Members coordinate only through the head, and may
// overlap without harm (README.md). No request of a client waits for it. Thread-safe.
#pragma once

#include <atomic>
#include <memory>
#include <string>

#include "base/log_limit.h"
#include "server/backup/bases.h"
#include "server/backup/journal.h"

namespace kvd::v1 {
class ContinuousBackup;
}

namespace kv::backup {

class Uploader {
 public:
  // Construct it before the replica applies entries.
  explicit Uploader(Parts parts);
  ~Uploader() { Close(); }
  // Waits for the calls to the store that are running. Then it uses neither replica nor machine.
  void Close();

  // Begins a round at once, and calls `done` after it, or never if it is closed before.
  void Wake(Loop::Task done = [] {});
  bool uploads() const { return uploads_; }
  void Describe(kvd::v1::ContinuousBackup& status) const;

 private:
  // On the loop.
  void Tick();
  void Round();
  void GiveStateATime();
  absl::Status TryRound();
  absl::Status LearnHead(const archive::Archive& archive);
  bool StepsAside() const;
  bool IsOurTurn();
  absl::Status FillGap(const archive::Archive& archive);
  absl::Status Upload(const archive::Archive& archive);
  absl::Status MoveHead(const archive::Archive& archive, const archive::Point& to, uint64_t digest);
  absl::Status WriteHead(const archive::Archive& archive);
  bool SignOfLifeIsDue() const;

  const Parts parts_;
  Journal journal_;
  std::atomic<bool> uploads_ = false;
  std::atomic<bool> encrypts_ = true;

  // Owned by the loop. Durations are uptimes.
  archive::ArchiveHead head_;    // The newest that this member knows to be true.
  archive::ArchiveHead stored_;  // What it has last read or written.
  absl::Status authentic_;       // Whether that has a known key.
  absl::Duration stored_since_;
  absl::Duration waiting_since_;  // For another member to upload.
  Index filled_through_ = 0;      // This member has done what it can for the gaps up to here.
  LogLimit error_limit_{.interval = absl::Minutes(1)};

  struct Published {
    archive::ArchiveHead head = {};
    absl::Time complete_at;  // The last round in which all applied entries were restorable.
    std::string error = {};
  };
  mutable Mutex mutex_;
  Published published_ ABSL_GUARDED_BY(mutex_);

  const std::unique_ptr<Loop> loop_;
  Bases bases_;
};

}  // namespace kv::backup
