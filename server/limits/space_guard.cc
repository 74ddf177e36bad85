#include "server/limits/space_guard.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <limits>
#include <string>
#include <utility>

#include "base/mark.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/kv_machine.h"
#include "server/replica/replica.h"

namespace kv::api {
namespace {

constexpr absl::Duration kProposalTimeout = absl::Seconds(5);
constexpr int64_t kUnlimited = std::numeric_limits<int64_t>::max();
// The alarm ends when the data takes less than this percentage of the limit.
constexpr int64_t kPercentAgain = 90;
// The minimum QuotaCost of a put. With less room than this, the store counts as full.
constexpr int64_t kLeastCost = 256;
// The disk space reserved for the Raft log is min(kLogBytes, disk size / 4).
constexpr uint64_t kLogBytes = uint64_t{256} << 20;
// Reclaim space more eagerly once kvd uses 1/3 of the disk, because writes stop at 1/2.
constexpr uint64_t kCarefulShare = 3;
// Each value is written three times: to the log, to the log's files, and to the state's files.
constexpr int64_t kCopies = 3;

}  // namespace

int64_t SpaceGuard::LimitOf(uint64_t disk_bytes) {
  return static_cast<int64_t>((disk_bytes - std::min(kLogBytes, disk_bytes / 4)) / 5 * 2);
}

SpaceGuard::SpaceGuard(Parts parts, int64_t quota_bytes)
    : parts_(std::move(parts)), quota_bytes_(quota_bytes) {
  Measure();
}

// The size of the data plus the writes in flight.
uint64_t SpaceGuard::Written() const {
  const uint64_t data = parts_.machine->data_bytes();
  if (MUTANT("quota.growth_not_counted")) return data;
  return data + parts_.replica->inflight_bytes();
}

bool SpaceGuard::HasRoom(int64_t bytes) const {
  if (bytes == 0) return true;
  const int64_t written = static_cast<int64_t>(Written()) + bytes;
  const int64_t limit = this->limit();
  return (limit == 0 || written < limit) && written < disk_limit_.load(std::memory_order_relaxed);
}

void SpaceGuard::Measure() {
  const int64_t quota = quota_bytes_;
  int64_t limit = quota > 0 ? quota : kUnlimited;
  int64_t disk_limit = kUnlimited;
  auto space = Mvcc::Space::kEnough;
  if (auto disk = parts_.measure_disk ? parts_.measure_disk() : std::nullopt) {
    disk_used_ = disk->used;
    disk_free_ = disk->free;
    // Count log entries kept for lagging members as free: the replica deletes them when space is
    // short. Otherwise a member that is down could make the leader refuse writes.
    const uint64_t backlog = std::min(parts_.replica->backlog_bytes(), disk->used);
    disk->used -= backlog;
    disk->free += backlog;
    limit = std::min(limit, LimitOf(disk->total()));
    const auto members = static_cast<int64_t>(parts_.machine->members().All().size());
    const int64_t room = static_cast<int64_t>(disk->free) - static_cast<int64_t>(disk->used);
    disk_limit = static_cast<int64_t>(parts_.machine->data_bytes()) + room / kCopies / members;
    if (room <= 0 && !was_short_) {
      spdlog::warn(
          "the disk is short of space: kvd uses {} bytes, and {} are free; this member refuses "
          "writes that add data until more is free than used",
          disk->used, disk->free);
    }
    was_short_ = room <= 0;
    if (disk->used > disk->total() / kCarefulShare) space = Mvcc::Space::kShort;
  }
  limit_ = limit == kUnlimited ? 0 : limit;
  disk_limit_ = disk_limit;
  parts_.machine->Reclaim(space);
}

void SpaceGuard::RaiseAlarm(int64_t bytes, absl::Duration timeout,
                            absl::AnyInvocable<void() &&> done) {
  const RaisedAlarm alarm{.type = etcdserverpb::NOSPACE, .member = parts_.replica->id()};
  const int64_t limit = this->limit();
  // Writes in flight do not count here, because they may fail.
  const bool fits =
      limit == 0 || static_cast<int64_t>(parts_.machine->data_bytes()) + bytes < limit;
  if (fits || parts_.machine->maintenance().Raised(alarm)) return std::move(done)();
  if (MUTANT("quota.refuses_in_silence")) return std::move(done)();
  MARK("quota.member_without_space");
  parts_.replica->Propose(
      RaiseAlarmCommand(alarm), timeout,
      [done = std::move(done)](const ProposalResult&) mutable { std::move(done)(); });
}

void SpaceGuard::KeepAlarm() {
  KvMachine& machine = *parts_.machine;
  if (*proposing_) return;
  if (MUTANT("quota.refuses_in_silence")) return;
  const Maintenance state = machine.maintenance();
  const RaisedAlarm mine{.type = etcdserverpb::NOSPACE, .member = parts_.replica->id()};
  const int64_t limit = this->limit();
  const auto data = static_cast<int64_t>(machine.data_bytes());
  if (!state.Raised(mine) && limit != 0 && data + kLeastCost >= limit) {
    spdlog::warn(
        "no space: the store has {} bytes of data, and its limit is {}; all members refuse writes "
        "that add data; delete keys and compact, or give the member more space",
        data, limit);
    return Propose(RaiseAlarmCommand(mine));
  }
  const bool fits = limit != 0 && data < limit / 100 * kPercentAgain && data < disk_limit_;
  if (state.Raised(mine) && fits && quota_bytes_ <= 0) {
    spdlog::info("there is space again: {} bytes of data, the limit is {}", data, limit);
    return Propose(EndAlarmCommand(mine));
  }
  if (state.alarms.empty() || !parts_.replica->leading()) return;
  const raft::Members members = machine.members();
  for (const RaisedAlarm& alarm : state.alarms) {
    if (members.IsRemoved(alarm.member)) return Propose(EndAlarmCommand(alarm));
  }
}

void SpaceGuard::Propose(std::string command) {
  *proposing_ = true;
  parts_.replica->Propose(std::move(command), kProposalTimeout,
                          [proposing = proposing_](const ProposalResult&) { *proposing = false; });
}

}  // namespace kv::api
