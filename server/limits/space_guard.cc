#include "server/limits/space_guard.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <limits>
#include <string>
#include <utility>
#include <vector>

#include "base/mark.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/kv_machine.h"
#include "server/replica/forward.h"
#include "server/replica/replica.h"
#include "server/rpc/errors.h"

namespace kv::api {
namespace {

constexpr absl::Duration kProposalTimeout = absl::Seconds(5);
constexpr int64_t kUnlimited = std::numeric_limits<int64_t>::max();
// The alarm ends when the data takes less than this percentage of the limit.
constexpr int64_t kPercentAgain = 90;
// The minimum QuotaCost of a put. With less room than this, the store counts as full.
constexpr int64_t kLeastCost = 256;
// Reclaim space more eagerly once kvd uses 1/3 of the disk, because writes stop at 1/2.
constexpr uint64_t kCarefulShare = 3;
// Each value is written three times: to the log, to the log's files, and to the state's files.
constexpr int64_t kCopies = 3;

// Returns the highest value that `count` of the disks reach. If there are fewer disks, all count.
int64_t ReachedBy(ptrdiff_t count, std::vector<DiskSpace> disks,
                  uint64_t (DiskSpace::*value)() const) {
  count = std::min(count, std::ssize(disks));
  if (count <= 0) return kUnlimited;
  std::ranges::sort(disks, std::greater<>(), value);
  return static_cast<int64_t>(std::invoke(value, disks.begin()[count - 1]));
}

}  // namespace

SpaceGuard::SpaceGuard(Parts parts, int64_t quota_bytes)
    : parts_(std::move(parts)), quota_bytes_(quota_bytes) {
  Measure();
}

// The size of the data plus the writes in flight.
uint64_t SpaceGuard::Written() const {
  return parts_.machine->data_bytes() + parts_.replica->inflight_bytes();
}

bool SpaceGuard::HasRoom(int64_t bytes) const {
  if (bytes == 0) return true;
  const int64_t written = static_cast<int64_t>(Written()) + bytes;
  const int64_t limit = this->limit();
  return (limit == 0 || written < limit) && written < disk_limit_.load(std::memory_order_relaxed);
}

bool SpaceGuard::IsFullStandby() const {
  const int64_t quota = quota_bytes_;
  return quota > 0 && static_cast<int64_t>(parts_.machine->data_bytes()) + kLeastCost >= quota &&
         IsStandby(parts_.machine->members(), parts_.replica->id()) &&
         !parts_.machine->maintenance().Raised(etcdserverpb::NOSPACE);
}

std::optional<DiskSpace> SpaceGuard::MeasureOwnDisk() {
  auto space = Mvcc::Space::kEnough;
  std::optional<DiskSpace> disk = parts_.measure_disk ? parts_.measure_disk() : std::nullopt;
  if (disk) {
    disk_used_ = disk->used;
    disk_free_ = disk->free;
    // Count log entries kept for lagging members as free: the replica deletes them when space is
    // short. Otherwise a member that is down could make the leader refuse writes.
    const uint64_t backlog = std::min(parts_.replica->backlog_bytes(), disk->used);
    disk->used -= backlog;
    disk->free += backlog;
    parts_.replica->SetDiskSpace(*disk);
    const bool is_short = disk->IsShortFor(parts_.machine->data_bytes());
    if (is_short && !was_short_) {
      spdlog::warn(
          "the disk is short of space: kvd uses {} bytes, and {} are free; writes that add data "
          "need a quorum of voters with room; enlarge the disk, or delete other files on it",
          disk->used, disk->free);
    }
    was_short_ = is_short;
    if (disk->used > disk->total() / kCarefulShare) space = Mvcc::Space::kShort;
  }
  parts_.machine->Reclaim(space);
  return disk;
}

void SpaceGuard::Measure() {
  const MemberId self = parts_.replica->id();
  const raft::Members members = parts_.machine->members();
  const auto known = parts_.replica->Status().vitals;
  VitalsByMember vitals = known ? known->members : VitalsByMember();
  vitals[self].disk = MeasureOwnDisk();
  parts_.replica->SetFullStandby(IsFullStandby());
  std::vector<DiskSpace> disks;
  const ptrdiff_t quorum = std::ssize(members.voters) / 2 + 1;
  ptrdiff_t needed = quorum;
  for (const MemberId id : members.voters) {
    const auto reaches = [id](const auto& other) { return other.second.round_trips.contains(id); };
    if (const std::optional<DiskSpace>& disk = vitals[id].disk) {
      disks.push_back(*disk);
    } else if (needed > 1 && std::ranges::any_of(vitals, reaches)) {
      --needed;  // The voter is behind a cut link. Assume that it has room.
    }
  }
  const int64_t setting = quota_bytes_;
  const int64_t quota = setting > 0 ? setting : kUnlimited;
  const int64_t limit = std::min(quota, ReachedBy(needed, disks, &DiskSpace::data_limit));
  limit_ = limit == kUnlimited ? 0 : limit;
  // An alarm may last until an operator ends it. So assume for it that the unknown disks have room.
  const ptrdiff_t unknown = std::ssize(members.voters) - std::ssize(disks);
  alarm_limit_ = std::min(quota, ReachedBy(quorum - unknown, disks, &DiskSpace::data_limit));
  // All members admit writes at the same time, so each gets a share of the spare space.
  const int64_t shares = kCopies * std::max<int64_t>(std::ssize(members.All()), 1);
  disk_limit_ = static_cast<int64_t>(parts_.machine->data_bytes()) +
                ReachedBy(needed, disks, &DiskSpace::spare) / shares;
}

// Writes in flight do not count here, because they may fail.
bool SpaceGuard::NeedsAlarm(int64_t bytes) const {
  return static_cast<int64_t>(parts_.machine->data_bytes()) + bytes >= alarm_limit_ &&
         parts_.machine->members().IsVoter(parts_.replica->id());
}

void SpaceGuard::RefuseWrite(int64_t bytes, absl::Duration timeout, OnRefused done) {
  auto refuse = [done = std::move(done)](const ProposalResult&) mutable {
    std::move(done)(ToStatus(Error::kNoSpace));
  };
  const RaisedAlarm alarm{.type = etcdserverpb::NOSPACE, .member = parts_.replica->id()};
  if (!NeedsAlarm(bytes) || parts_.machine->maintenance().Raised(alarm)) return refuse({});
  MARK("quota.member_without_space");
  parts_.replica->Propose(RaiseAlarmCommand(alarm), timeout, std::move(refuse));
}

void SpaceGuard::KeepAlarm() {
  KvMachine& machine = *parts_.machine;
  if (*proposing_) return;
  const Maintenance state = machine.maintenance();
  const RaisedAlarm mine{.type = etcdserverpb::NOSPACE, .member = parts_.replica->id()};
  const int64_t limit = this->limit();
  const auto data = static_cast<int64_t>(machine.data_bytes());
  if (!state.Raised(mine) && NeedsAlarm(kLeastCost)) {
    spdlog::warn(
        "no space: the store has {} bytes of data, and its limit is {}; all members refuse writes "
        "that add data; delete keys and compact, or give the members more space",
        data, limit);
    return Propose(RaiseAlarmCommand(mine));
  }
  const bool fits = limit != 0 && data < limit / 100 * kPercentAgain && data < disk_limit_;
  if (state.Raised(mine) && fits && quota_bytes_ <= 0) {
    // All voters raise the alarm for the same disks, and one that is down cannot clear its own.
    const auto vitals = parts_.replica->Status().vitals;
    for (const RaisedAlarm& alarm : state.alarms) {
      const bool is_down = vitals && !vitals->members.contains(alarm.member);
      if (is_down && alarm.type == mine.type) return Propose(EndAlarmCommand(alarm));
    }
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
