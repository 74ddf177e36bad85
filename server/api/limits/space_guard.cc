#include "server/api/limits/space_guard.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <limits>
#include <string>
#include <utility>
#include <vector>

#include "base/coverage.h"
#include "base/runtime/runtime.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/rpc/errors.h"
#include "server/kv/kv_backend.h"
#include "server/kv/kv_store.h"
#include "server/replica/forward.h"
#include "server/replica/replica.h"

namespace kv::api {
namespace {

constexpr absl::Duration kProposalTimeout = absl::Seconds(5);
constexpr int64_t kUnlimited = std::numeric_limits<int64_t>::max();
// The minimum QuotaCost of a put. With less room than this, the store counts as full.
constexpr int64_t kPutCostMin = 256;
// Reclaim space more eagerly once kvd uses 1/3 of the disk, because writes stop at 1/2.
constexpr uint64_t kEagerReclaimDivisor = 3;
// Each value is written three times: to the Raft log's WAL, to the Raft log's data files, and to
// the state machine's data files.
constexpr int64_t kDiskCopiesPerValue = 3;
// The minimum space to keep free on a nearly full disk while another voter is down (rule 3 in
// space_guard.h).
constexpr uint64_t kReserveBytesMin = uint64_t{8} << 20;
// The disk space assumed for a voter that has not reported any since this member started.
constexpr DiskSpace kUnknownDisk{.free = uint64_t{1} << 60};

// Returns the `count`-th largest `value` among the disks, which is the most that `count` of them
// all reach. If there are fewer than `count` disks, returns the smallest value.
int64_t ReachedBy(ptrdiff_t count, std::vector<DiskSpace> disks, auto value) {
  count = std::min(count, std::ssize(disks));
  if (count <= 0) return kUnlimited;
  std::ranges::sort(disks, std::greater<>(), value);
  return static_cast<int64_t>(std::invoke(value, disks.begin()[count - 1]));
}

// Returns the maximum data size at which `count` disks still have room (rule 2 in space_guard.h).
// The spare space is divided into `shares` equal parts, of which this member may use one.
int64_t LimitOf(ptrdiff_t count, const std::vector<DiskSpace>& disks, int64_t data,
                int64_t shares) {
  return std::min(ReachedBy(count, disks, &DiskSpace::data_limit),
                  data + ReachedBy(count, disks, &DiskSpace::spare) / shares);
}

}  // namespace

SpaceGuard::SpaceGuard(Parts parts, int64_t quota_bytes)
    : parts_(std::move(parts)), quota_bytes_(quota_bytes) {
  Measure();
}

int64_t SpaceGuard::DataBytes() const { return static_cast<int64_t>(parts_.store->data_bytes()); }

int64_t SpaceGuard::QuotaBytes() const {
  const int64_t setting = quota_bytes_;
  return setting > 0 ? setting : kUnlimited;
}

// The size of the data plus the writes in flight.
uint64_t SpaceGuard::ProjectedBytes() const {
  return parts_.store->data_bytes() + parts_.replica->inflight_bytes();
}

bool SpaceGuard::HasRoom(int64_t bytes) const {
  if (bytes == 0) return true;
  const int64_t written = static_cast<int64_t>(ProjectedBytes()) + bytes;
  const int64_t limit = this->limit();
  return (limit == 0 || written < limit) && written < disk_limit_.load(std::memory_order_relaxed);
}

bool SpaceGuard::IsAtDiskLimit() const {
  return DataBytes() + std::max(kPutCostMin, rejected_bytes_.load()) >= disk_limit_;
}

bool SpaceGuard::IsFullStandby() const {
  return DataBytes() + kPutCostMin >= QuotaBytes() &&
         IsStandby(parts_.store->members(), parts_.replica->id()) &&
         !HasAlarm(*parts_.store->maintenance(), etcdserverpb::NOSPACE);
}

std::optional<DiskSpace> SpaceGuard::MeasureOwnDisk() {
  auto space = Mvcc::Space::kEnough;
  std::optional<DiskSpace> disk = parts_.measure_disk ? parts_.measure_disk() : std::nullopt;
  if (disk) {
    disk_used_ = disk->used;
    disk_free_ = disk->free;
    // Count log entries kept for lagging members as free: the replica deletes them when space is
    // short. Otherwise a member that is down could make the leader reject writes.
    const uint64_t backlog = std::min(parts_.replica->backlog_bytes(), disk->used);
    disk->used -= backlog;
    disk->free += backlog;
    // Count unflushed writes as used, or their flush would take space that was promised to others.
    const uint64_t unflushed =
        std::min(parts_.store->mvcc()->database().UnflushedBytes(), disk->free);
    disk->used += unflushed;
    disk->free -= unflushed;
    parts_.replica->SetDiskSpace(*disk);
    const bool is_short = disk->IsTooSmallFor(parts_.store->data_bytes());
    if (is_short && !was_short_) {
      spdlog::warn(
          "low disk space: kvd uses {} bytes and {} are free; writes that add data require enough "
          "space on a quorum of voters; expand the disk or delete other files on it",
          disk->used, disk->free);
    }
    was_short_ = is_short;
    if (disk->used > disk->total() / kEagerReclaimDivisor) space = Mvcc::Space::kShort;
  }
  parts_.backend->Reclaim(space);
  return disk;
}

void SpaceGuard::Measure() {
  own_disk_ = MeasureOwnDisk();
  parts_.replica->SetFullStandby(IsFullStandby());
  UpdateLimits(parts_.replica->Status().health_stats.get(), kUnlimited);
}

void SpaceGuard::NoticeStops() {
  const auto reported = parts_.replica->Status().health_stats;
  if (reported && !reported->stopping.empty()) UpdateLimits(reported.get(), disk_limit_);
}

// Records the voters' disks, and decides which of them the next writes depend on.
SpaceGuard::Voters SpaceGuard::SurveyVoters(const ClusterHealthStats* reported) {
  const raft::Members members = parts_.store->members();
  HealthStatsByMember health_stats = reported ? reported->members : HealthStatsByMember();
  health_stats[parts_.replica->id()].disk = own_disk_;
  std::erase_if(voter_disks_, [&](const auto& disk) { return !members.IsVoter(disk.first); });
  Voters voters{.present = {}, .absent = {}, .needed = std::ssize(members.voters) / 2 + 1};
  std::vector<MemberId> about_to_stop;
  for (const MemberId id : members.voters) {
    const auto reaches_voter = [id](const auto& other) {
      return other.second.round_trips.contains(id);
    };
    const bool stops = reported != nullptr && reported->stopping.contains(id);
    if (const std::optional<DiskSpace>& disk = health_stats[id].disk) {
      (stops ? about_to_stop : voters.present).push_back(id);
      voter_disks_[id].space = *disk;
    } else if (!stops && voters.needed > 1 && std::ranges::any_of(health_stats, reaches_voter)) {
      --voters.needed;  // Only other members can reach this voter. Assume that it has room.
    } else {
      voters.absent.push_back(id);
      voter_disks_.try_emplace(id, VoterDisk{.space = kUnknownDisk});
    }
  }
  // A stopping voter counts as down already, unless the quorum still needs its disk.
  std::vector<MemberId>& group =
      std::ssize(voters.present) < voters.needed ? voters.present : voters.absent;
  group.insert(group.end(), about_to_stop.begin(), about_to_stop.end());
  return voters;
}

void SpaceGuard::UpdateLimits(const ClusterHealthStats* reported, int64_t disk_limit_max) {
  const raft::Members members = parts_.store->members();
  const auto [present, absent, needed] = SurveyVoters(reported);
  std::vector<DiskSpace> disks;
  for (const MemberId id : present) disks.push_back(voter_disks_.at(id).space);
  const int64_t capacity = ReachedBy(needed, disks, &DiskSpace::data_limit);
  // All members admit writes at the same time, so each gets a share of the spare space.
  const int64_t shares = kDiskCopiesPerValue * std::max<int64_t>(std::ssize(members.All()), 1);
  disk_limit_ =
      std::min(disk_limit_max, std::max(LimitOf(needed, disks, DataBytes(), shares),
                                        LimitWithStandIn(needed, present, absent, shares)));
  const int64_t limit = std::min(QuotaBytes(), std::max(capacity, disk_limit_.load()));
  limit_ = limit == kUnlimited ? 0 : limit;
  if (IsAtDiskLimit()) return;
  // There is room, so forget the last rejected write.
  const bool was_rejecting = rejected_bytes_.exchange(0) != 0;
  if (was_rejecting && MayLog(resumed_log_limit_))
    spdlog::info("disk space is available again; no longer rejecting writes for lack of space");
}

// Returns the maximum data size while nearly full voters stand in for the `absent` ones (rule 3 in
// space_guard.h), or 0 if that doesn't apply. `needed` is the number of voters that must have room.
int64_t SpaceGuard::LimitWithStandIn(ptrdiff_t needed, const std::vector<MemberId>& present,
                                     const std::vector<MemberId>& absent, int64_t shares) {
  std::vector<DiskSpace> all;
  std::vector<DiskSpace> usable;  // The space above the reserve on each reachable disk.
  for (const MemberId id : absent) all.push_back(voter_disks_.at(id).space);
  for (const MemberId id : present) {
    VoterDisk& disk = voter_disks_.at(id);
    all.push_back(disk.space);
    // Reserve three quarters of the free space. Once the disk is low, the reserve must not shrink
    // along with the free space, or a long outage would fill the disk.
    const uint64_t free = disk.space.free;
    const bool stands_in = !absent.empty() && disk.space.IsTooSmallFor(parts_.store->data_bytes());
    const uint64_t reserve =
        std::max({stands_in ? disk.reserve : 0, free - free / 4, kReserveBytesMin});
    disk.reserve = stands_in ? reserve : 0;
    usable.push_back({.free = free - std::min(free, reserve)});
  }
  const int64_t room = ReachedBy(needed, usable, &DiskSpace::free);
  if (absent.empty() || room == 0) return 0;
  return std::min(LimitOf(needed, all, DataBytes(), shares), DataBytes() + room / shares);
}

// Whether a write of `bytes` would reach this voter's quota, which calls for the NOSPACE alarm.
// Writes in flight don't count, because they may fail.
bool SpaceGuard::NeedsAlarm(int64_t bytes) const {
  return DataBytes() + bytes >= QuotaBytes() &&
         parts_.store->members().IsVoter(parts_.replica->id());
}

bool SpaceGuard::MayLog(LogLimit& limit) {
  const absl::Duration now = parts_.runtime->Uptime();
  const MutexLock lock(mutex_);
  return limit.Allow(now);
}

void SpaceGuard::LogAlarm() {
  if (!MayLog(alarm_log_limit_)) return;
  spdlog::warn(
      "database space exceeded: raising the NOSPACE alarm because the storage quota is reached "
      "(data={} bytes, --quota-backend-bytes={}). All members reject writes that add data; delete "
      "keys and compact, or raise the quota, and then run \"kvctl alarm disarm\"",
      DataBytes(), QuotaBytes());
}

void SpaceGuard::LogRejection(int64_t bytes) {
  if (!MayLog(rejection_log_limit_)) return;
  const int64_t quota = QuotaBytes();
  if (quota <= disk_limit_) {
    spdlog::warn(
        "database space exceeded: rejected a write of {} bytes that would exceed the quota "
        "(data={} bytes, --quota-backend-bytes={}); delete keys and compact, or raise the quota",
        bytes, DataBytes(), quota);
    return;
  }
  spdlog::warn(
      "database space exceeded: rejected a write of {} bytes because too few voters have the disk "
      "space for it (data={} bytes, current limit={}). Data may use up to 40% of a disk, and kvd "
      "needs as much free space as it uses. Writes resume automatically once there is enough "
      "space; run \"kvctl status\" for advice",
      bytes, DataBytes(), disk_limit_.load());
}

void SpaceGuard::RejectWrite(int64_t bytes, absl::Duration timeout, OnRejected done) {
  auto reject = [done = std::move(done)](const ProposalResult&) mutable {
    std::move(done)(ToStatus(Error::kNoSpace));
  };
  if (DataBytes() + bytes >= disk_limit_) rejected_bytes_ = bytes;
  const MemberId self = parts_.replica->id();
  if (!NeedsAlarm(bytes) || HasAlarm(*parts_.store->maintenance(), etcdserverpb::NOSPACE, self)) {
    LogRejection(bytes);
    return reject({});
  }
  COVER("quota.member_without_space");
  LogAlarm();
  parts_.replica->Propose(RaiseAlarmCommand(etcdserverpb::NOSPACE, self), timeout,
                          std::move(reject));
}

void SpaceGuard::UpdateAlarm() {
  const KvStore& store = *parts_.store;
  if (*proposing_) return;
  const MemberId self = parts_.replica->id();
  const std::shared_ptr<const MaintenanceState> state = store.maintenance();
  const bool raised = HasAlarm(*state, etcdserverpb::NOSPACE, self);
  if (!raised && NeedsAlarm(kPutCostMin)) {
    LogAlarm();
    return Propose(RaiseAlarmCommand(etcdserverpb::NOSPACE, self));
  }
  if (raised && QuotaBytes() == kUnlimited && parts_.replica->leader() != 0) {
    spdlog::info("clearing this member's NOSPACE alarm, because --quota-backend-bytes is not set");
    return Propose(ClearAlarmCommand(etcdserverpb::NOSPACE, self));
  }
  if (state->alarms().empty() || !parts_.replica->leading()) return;
  const raft::Members members = store.members();
  for (const RaisedAlarm& alarm : state->alarms()) {
    const MemberId member = alarm.member_id();
    if (members.IsRemoved(member)) return Propose(ClearAlarmCommand(alarm.type(), member));
  }
}

void SpaceGuard::Propose(std::string command) {
  *proposing_ = true;
  parts_.replica->Propose(std::move(command), kProposalTimeout,
                          [proposing = proposing_](const ProposalResult&) { *proposing = false; });
}

}  // namespace kv::api
