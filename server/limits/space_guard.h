// Keeps the cluster from filling the disks of a quorum, or this member's quota.
//
// The guard checks both data size and free disk space, because deleted data stays in the files
// until RocksDB compacts them. A minority of full disks stops no write.
//
//  1. When the data (Mvcc::data_bytes) reaches the quota of a voter, or no quorum of disks can take
//     more, the voter raises its NOSPACE alarm. Then all members refuse writes that add data.
//     Deletions and compactions always pass. A learner raises no alarm.
//  2. A member refuses writes of its own clients unless a quorum of the voters that answer has
//     room. A disk needs as much free space as kvd uses, to clean up: a deletion first writes the
//     old versions once more, and a compaction needs space for its result. This raises no alarm,
//     because it ends by itself, or is the fault of another program.
//
// The data can exceed the limit by the writes that the member does not know of: those of other
// members until the alarm is raised, and its own that timed out and are committed later.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "storage/disk/disk_space.h"

namespace kv {
class KvMachine;
class Replica;
}  // namespace kv

namespace kv::api {

// Thread-safe.
class SpaceGuard {
 public:
  struct Parts {
    Replica* replica = nullptr;
    KvMachine* machine = nullptr;
    std::function<std::optional<DiskSpace>()> measure_disk;  // Empty if the disk has no limit.
  };
  SpaceGuard(Parts parts, int64_t quota_bytes);

  // Whether the member has space for a write whose QuotaCost is `bytes`. A cost of 0 always fits.
  bool HasRoom(int64_t bytes) const;
  // Whether this member is a standby whose own quota refuses all puts, while the voters have room.
  bool IsFullStandby() const;
  // The most data that fits both the quota and the disks of a quorum. 0 if unlimited.
  int64_t limit() const { return limit_.load(std::memory_order_relaxed); }
  DiskSpace disk() const { return {disk_used_, disk_free_}; }  // The result of the last Measure.
  // The quota takes effect at the next Measure. 0 or less means no quota.
  void SetQuota(int64_t bytes) { quota_bytes_ = bytes; }

  // Passes etcd's error for a write of `bytes` without room to `done`. Like etcd, it first raises
  // this member's alarm, if rule 1 applies.
  using OnRefused = absl::AnyInvocable<void(absl::Status) &&>;
  void RefuseWrite(int64_t bytes, absl::Duration timeout, OnRefused done);
  // Raises this member's NOSPACE alarm by rule 1, and clears it below 90 % of limit().
  // With a quota, only an operator clears it, as in etcd. The leader also clears alarms of removed
  // members. Call it often, because other members keep writing until the alarm is raised.
  void KeepAlarm();
  // Measures the disk, and begins to clean up files if that is worthwhile. Call it about once a
  // second, always from the same thread.
  void Measure();

 private:
  std::optional<DiskSpace> MeasureOwnDisk();
  uint64_t Written() const;
  bool NeedsAlarm(int64_t bytes) const;
  void Propose(std::string command);

  const Parts parts_;
  std::atomic<int64_t> quota_bytes_;
  std::atomic<int64_t> limit_ = 0;
  std::atomic<int64_t> alarm_limit_ = 0;  // The size of the data at which rule 1 applies.
  std::atomic<int64_t> disk_limit_ = 0;   // The most Written() that the free disk space allows.
  std::atomic<uint64_t> disk_used_ = 0;
  std::atomic<uint64_t> disk_free_ = 0;
  bool was_short_ = false;  // The disk was short of space at the last Measure.
  // True while KeepAlarm's proposal is pending. Shared, because its callback may outlive `this`.
  const std::shared_ptr<std::atomic<bool>> proposing_ = std::make_shared<std::atomic<bool>>(false);
};

}  // namespace kv::api
