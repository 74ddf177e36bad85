// Uploads the continuous backup. It runs on every member, but normally only the leader uploads.
//
// Each round reads the backup's `head` object. If it is this member's turn, the round uploads the
// new journal entries and then a new head. Members coordinate only through the head, and concurrent
// uploads are harmless (README.md). Client requests never wait for an upload. Thread-safe.
#pragma once

#include <atomic>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/log_limit.h"
#include "server/member/background_task.h"
#include "server/ops/backup/base_manager.h"
#include "server/ops/backup/journal.h"
#include "server/ops/backup/other_clusters.h"

namespace kv::backup {

struct TimelineEnd;

class Uploader final : public BackgroundTask {
 public:
  explicit Uploader(backup::Parts parts);
  ~Uploader() override { Close(); }

  void OnBecameLeader() override { Wake(); }
  bool Finish(Loop::Task done) override;
  void Close() override;  // Waits for running calls to the store.
  void Describe(kvd::v1::MemberStatus& member) const override;
  bool KeepsEntriesThrough(Index index) override { return journal_.Keeps(index); }

 private:
  void Wake();  // Begins a round at once.

  // These functions run on the loop.
  void Tick();
  void Round();
  void PostRoundForHead();
  void ProposeTimestamp();
  bool MustNotUpload() const;
  absl::Status TryRound();
  // A timeline is one branch of the backup. A new one begins when the log forks (timelines.h).
  uint64_t TimelineId() const { return kv::TimelineId(parts_.replica.cluster_id(), timeline_); }
  absl::Status ChooseTimeline();
  // Makes the next round call ChooseTimeline.
  void ExpireTimelineChoice() { next_timeline_choice_at_ = absl::ZeroDuration(); }
  // Whether this member has adopted the current timeline's head, or has begun that timeline.
  bool HasJoinedTimeline() const { return head_.last.index != 0; }
  // Returns true if `claim` matches this member's log, and false if its entry is not applied yet.
  // If the logs have diverged, returns the error from LeaveTimeline.
  absl::StatusOr<bool> MatchesOwnLog(const Repository& repository, const EntryClaim& claim,
                                     Lineage::Match match);
  absl::Status LeaveTimeline(const Repository& repository, std::optional<EntryClaim> claim);
  void LearnHead(const TimelineEnd& end);
  bool IsOurTurn();
  absl::Status FillGap(const Repository& repository);
  absl::Status Upload(const Repository& repository);
  absl::Status MoveHead(const Repository& repository, const Point& to, uint64_t digest);
  absl::Status WriteHead(const Repository& repository);
  absl::Duration HeadWritableAt() const;
  bool HeartbeatIsDue() const;

  const backup::Parts parts_;
  Journal journal_;
  std::atomic<bool> uploads_ = false;
  std::atomic<bool> encrypts_ = true;

  // The loop owns these fields. Points in time are values of Runtime::Uptime.
  uint64_t timeline_ = 0;                  // The number of the current timeline, not its id.
  uint64_t lowest_timeline_ = 0;           // The lower bound for timeline_. It never decreases.
  std::vector<uint64_t> other_timelines_;  // The ids of the cluster's other timelines.
  absl::Duration next_timeline_choice_at_;
  OtherClusters other_clusters_{parts_};
  enum class Fork { kNone, kProposed, kConfirmed } fork_ = Fork::kNone;
  BackupHead head_;                 // The newest known state of the backup. WriteHead stores it.
  BackupHead stored_;               // The `head` object as this member last read or wrote it.
  absl::Status head_authenticity_;  // An error if the stored `head` could not be authenticated.
  absl::Duration stored_since_;
  // When this member last finished an attempt to write `head`, or found that it had changed.
  absl::Duration head_touched_at_ = -absl::InfiniteDuration();
  absl::Status head_write_status_;               // Of the last attempt in this turn as uploader.
  bool head_is_postponed_ = false;               // The last round came too early to write `head`.
  std::optional<absl::Duration> head_round_at_;  // When PostRoundForHead's last round is due.
  Loop::Task on_finished_;                       // Set while Finish waits for its upload.
  absl::Duration waiting_since_;  // When this member began to wait for another member's upload.
  // This member has been the only uploader since this time.
  absl::Duration alone_since_;
  Index filled_through_ = 0;  // This member has tried to fill the gaps up to this index.
  LogLimit error_limit_{.interval = absl::Minutes(1)};

  struct Published {
    BackupHead head = {};
    absl::Duration complete_at;  // The uptime when the backup last contained all applied entries.
    std::string error = {};
    uint64_t timeline = 0;
    std::vector<uint64_t> other_timelines = {};
    std::vector<uint64_t> other_clusters = {};
    std::vector<uint64_t> competing_backups = {};
    absl::Duration alone_until = {};  // ContinuousBackup.uploads_alone is true until this uptime.
  };
  mutable Mutex mutex_;
  Published published_ ABSL_GUARDED_BY(mutex_);

  const std::unique_ptr<Loop> loop_;
  BaseManager bases_;
};

}  // namespace kv::backup
