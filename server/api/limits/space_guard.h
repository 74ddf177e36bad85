// Rejects writes that would fill the disks of a quorum or exceed this member's storage quota.
//
// The guard checks both data size and free disk space, because deleted data stays on disk until
// RocksDB compacts it. Full disks on a minority of the voters don't block writes.
//
//  1. When the data (Mvcc::data_bytes) reaches a voter's quota, that voter raises its NOSPACE
//     alarm. As in etcd, all members then reject writes that add data until an operator disarms it.
//  2. A member rejects its own clients' writes unless a quorum of the reachable voters has room on
//     disk. The data may take 40% of a disk, and as much space must be free as kvd uses, because a
//     deletion first rewrites the old versions and a compaction needs space for its output. This
//     raises no alarm, so writes resume as soon as there is room.
//  3. While a voter that had room is stopping or down, for example during a rolling update, a voter
//     that fails rule 2 can take its place in that quorum. Writes may then use only a quarter of
//     that voter's free space, because the cluster loses its quorum if the disk fills up.
//
// Deletions and compactions always pass. The data can exceed a limit by the writes that the member
// doesn't know of: those in flight on other members, and its own that timed out but commit later.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/entry.h"
#include "base/log_limit.h"
#include "base/mutex.h"
#include "storage/disk/disk_space.h"

namespace kv {
struct ClusterHealthStats;
class KvBackend;
class KvStore;
class Replica;
class Runtime;
}  // namespace kv

namespace kv::api {

// Thread-safe.
class SpaceGuard {
 public:
  struct Parts {
    Runtime* runtime = nullptr;
    Replica* replica = nullptr;
    const KvStore* store = nullptr;
    KvBackend* backend = nullptr;
    std::function<std::optional<DiskSpace>()> measure_disk;  // Empty if the disk has no limit.
  };
  SpaceGuard(Parts parts, int64_t quota_bytes);

  // Whether the member has space for a write whose QuotaCost is `bytes`. A cost of 0 always fits.
  bool HasRoom(int64_t bytes) const;
  // Whether this member is a standby that has reached its own quota while no NOSPACE alarm is
  // raised, so that the voters still accept writes.
  bool IsFullStandby() const;
  // Whether the disks lack room (rule 2) for even a minimal write, or for the last rejected write.
  bool IsAtDiskLimit() const;
  // The most data that fits both the quota and the disks of a quorum. 0 if unlimited.
  int64_t limit() const { return limit_.load(std::memory_order_relaxed); }
  DiskSpace disk() const { return {disk_used_, disk_free_}; }  // The result of the last Measure.
  // The quota takes effect at the next Measure. 0 or less means no quota.
  void SetQuota(int64_t bytes) { quota_bytes_ = bytes; }

  // Logs why there is no room for a write of `bytes`, and passes etcd's "database space exceeded"
  // error to `done`. Like etcd, it first raises this member's alarm if the quota is reached.
  using OnRejected = absl::AnyInvocable<void(absl::Status) &&>;
  void RejectWrite(int64_t bytes, absl::Duration timeout, OnRejected done);
  // Raises this member's NOSPACE alarm if the data has reached its quota. Also clears obsolete
  // alarms: its own if it has no quota, and those of removed members. Call it from one thread, and
  // often, because other members keep writing until the alarm is raised.
  void UpdateAlarm();
  // Measures the disk, and starts reclaiming the space of deleted data if that is worthwhile. Call
  // it about once a second, always from the same thread.
  void Measure();
  // While a member is stopping or down, lowers the limit to what the latest reports allow, without
  // waiting for the next Measure. Call it from the same thread.
  void NoticeStops();

 private:
  struct Voters {
    std::vector<MemberId> present;
    std::vector<MemberId> absent;
    ptrdiff_t needed = 0;  // How many of the present voters must have room.
  };

  std::optional<DiskSpace> MeasureOwnDisk();
  Voters SurveyVoters(const ClusterHealthStats* reported);
  void UpdateLimits(const ClusterHealthStats* reported, int64_t disk_limit_max);
  int64_t LimitWithStandIn(ptrdiff_t needed, const std::vector<MemberId>& present,
                           const std::vector<MemberId>& absent, int64_t shares);
  uint64_t ProjectedBytes() const;
  int64_t DataBytes() const;
  int64_t QuotaBytes() const;  // The largest int64_t if there is no quota.
  bool NeedsAlarm(int64_t bytes) const;
  bool MayLog(LogLimit& limit);
  void LogAlarm();
  void LogRejection(int64_t bytes);
  void Propose(std::string command);

  const Parts parts_;
  std::atomic<int64_t> quota_bytes_;
  std::atomic<int64_t> limit_ = 0;
  std::atomic<int64_t> disk_limit_ = 0;      // The size limit from rules 2 and 3.
  std::atomic<int64_t> rejected_bytes_ = 0;  // Size of the last rejected write, until it fits.
  std::atomic<uint64_t> disk_used_ = 0;
  std::atomic<uint64_t> disk_free_ = 0;
  bool was_short_ = false;  // The disk was short of space at the last Measure.
  struct VoterDisk {
    DiskSpace space;       // As last reported.
    uint64_t reserve = 0;  // The free space that rule 3 must leave untouched.
  };
  std::map<MemberId, VoterDisk> voter_disks_;
  std::optional<DiskSpace> own_disk_;  // The result of MeasureOwnDisk.
  // True while UpdateAlarm's proposal is pending. Shared, because its callback may outlive `this`.
  const std::shared_ptr<std::atomic<bool>> proposing_ = std::make_shared<std::atomic<bool>>(false);

  Mutex mutex_;  // Guards the log rate limiters below, which are used only through MayLog.
  LogLimit alarm_log_limit_{.burst = 3};
  LogLimit rejection_log_limit_;
  LogLimit resumed_log_limit_;
};

}  // namespace kv::api
