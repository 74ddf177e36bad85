#include "tests/sim/swarm.h"

#include <algorithm>
#include <initializer_list>
#include <utility>

#include "server/raft/random.h"

namespace kv::sim {
namespace {

// The names for --without, by Fault.
constexpr std::array<std::string_view, kFaults> kFaultNames = {
    "crash",
    "power-loss",
    "power-loss-of-all",
    "restart",
    "pause",
    "hold-log",
    "slow-disk",
    "clock-rate",
    "isolate",
    "cut-one-way",
    "partition",
    "flap",
    "clog",
    "slow-link",
    "heal-wire",
    "fail-sync",
    "full-disk",
    "rot",
    "wipe",
    "add-member",
    "change-member",
    "replace",
    "transfer",
    "stop",
    "die-adopting",
    "transfer-to-newborn",
    "lonely-writer",
    "ask-members",
    "quota",
    "burst-of-reads",
    "reject",
    "starve",
    "die-ahead",
};

constexpr Time kNarrowLink = 200'000;  // Bytes per second. The clients can write more.
constexpr uint64_t kEntry = 160;       // Size of a small command in the log, in bytes.

class Draw {
 public:
  explicit Draw(uint64_t seed) : chance_(seed * 0x2545f4914f6cdd1d + 1) {}

  uint64_t Next() { return chance_.Next(); }
  uint64_t Below(uint64_t bound) { return chance_.Below(bound); }
  auto OneOf(auto... values) {
    const std::array all = {values...};
    return all[chance_.Below(all.size())];
  }
  // 0 in a third of the seeds, otherwise 1 to `most`.
  uint64_t Sometimes(uint64_t most) {
    const bool never = chance_.Below(3) == 0;
    const uint64_t drawn = 1 + chance_.Below(most);
    return never ? 0 : drawn;
  }

 private:
  raft::SplitMix64 chance_;
};

void DrawCluster(Draw& draw, ClusterOptions& cluster) {
  cluster.seed = draw.Next();
  cluster.voters = draw.OneOf(1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7);
  cluster.tick = absl::Milliseconds(draw.OneOf(20, 50, 100, 100));
  cluster.raft.election_ticks = static_cast<int>(4 + draw.Below(9));
  cluster.raft.heartbeat_ticks = static_cast<int>(1 + draw.Below(2));
  cluster.raft.max_append_bytes = draw.OneOf(uint64_t{1}, uint64_t{300}, uint64_t{1} << 20);
  cluster.raft.max_inflight_appends = draw.OneOf(size_t{1}, size_t{2}, size_t{64});
  cluster.raft.max_log_bytes =
      draw.OneOf(4 * kEntry, 16 * kEntry, 64 * kEntry, 400 * kEntry, uint64_t{32} << 20);
  cluster.flush_log_bytes =
      std::max<size_t>(kEntry, cluster.raft.max_log_bytes / draw.OneOf(size_t{2}, size_t{4}));
  cluster.flush_by_itself_one_in = draw.OneOf(uint64_t{0}, uint64_t{10}, uint64_t{100});
  for (size_t kind = 0; kind < static_cast<size_t>(LoopKind::kFiles); ++kind) {
    Delay& delay = cluster.delays[kind];
    delay.spread = draw.OneOf(5, 50, 500) * kMicrosecond;
    delay.tail_permille = draw.Sometimes(10);
    delay.tail = draw.OneOf(1, 20, 200) * kMillisecond;
  }
  cluster.delays[static_cast<size_t>(LoopKind::kFiles)] =
      cluster.delays[static_cast<size_t>(LoopKind::kWork)];
  cluster.delays[static_cast<size_t>(LoopKind::kLog)].spread =
      draw.OneOf(50, 500, 2000, 10'000) * kMicrosecond;
  cluster.thorough = draw.OneOf(uint64_t{8}, uint64_t{64}, uint64_t{256});
}

void DrawWire(Draw& draw, WireOptions& wire) {
  wire.delay.least = draw.OneOf(50, 200, 2000) * kMicrosecond;
  wire.delay.spread = draw.OneOf(100, 1000, 20'000) * kMicrosecond;
  wire.delay.tail_permille = draw.Sometimes(30);
  wire.delay.tail = draw.OneOf(50, 500, 5000) * kMillisecond;
  wire.loss_permille = draw.Sometimes(150);
  wire.repeat_permille = draw.Sometimes(300);
  wire.ordered = draw.Below(3) == 0;
  wire.snapshot.spread = draw.OneOf(10, 200, 2000) * kMillisecond;
  wire.snapshot_cut_permille = draw.Sometimes(400);
  wire.lost_answer_permille = draw.Sometimes(150);
}

void DrawWorkload(Draw& draw, WorkloadOptions& work) {
  work.clients = 1 + draw.Below(8);
  work.think.spread = draw.OneOf(10, 50, 200) * kMillisecond;
  work.keys = draw.OneOf(uint64_t{2}, uint64_t{6}, uint64_t{20}, uint64_t{60});
  work.value_bytes = draw.OneOf(uint64_t{4}, uint64_t{20}, uint64_t{200}, uint64_t{1100});
  work.deadline.least = draw.OneOf(100, 1000, 3000) * kMillisecond;
  work.puts = 10 + draw.Below(60);
  work.deletes = draw.Sometimes(20);
  work.ranges = 10 + draw.Below(40);
  work.txns = draw.Sometimes(30);
  work.compactions = draw.Sometimes(6);
  work.faithful = draw.Below(2) == 0;
}

uint64_t& WeightOf(Swarm& swarm, Fault fault) { return swarm.weights[static_cast<size_t>(fault)]; }

struct Most {
  Fault fault;
  uint64_t weight;
};
void DrawWeights(Draw& draw, Swarm& swarm, std::initializer_list<Most> faults) {
  for (const Most& most : faults) WeightOf(swarm, most.fault) = draw.Sometimes(most.weight);
}

// Members on different continents, with kvd's default timing. The delay never ends.
void UseDistantLinks(ClusterOptions& cluster) {
  const ClusterOptions defaults;
  cluster.wire.delay.least = 80 * kMillisecond;
  cluster.tick = defaults.tick;
  cluster.raft.election_ticks = defaults.raft.election_ticks;
  cluster.raft.heartbeat_ticks = defaults.raft.heartbeat_ticks;
  cluster.raft.max_append_bytes = defaults.raft.max_append_bytes;
  cluster.raft.max_inflight_appends = defaults.raft.max_inflight_appends;
}

// Opening RocksDB takes milliseconds of real time, so these clusters are small and runs are short.
void UseRealRocksDb(Swarm& swarm) {
  swarm.cluster.real_rocksdb = true;
  swarm.cluster.voters = std::min(swarm.cluster.voters, 3);
  swarm.faults_for = 6 * kSecond;
  // The size of RocksDB's files depends on its threads and on the wall clock. On real links, the
  // size of a snapshot decides when it arrives, so the seed would not replay.
  swarm.cluster.real_links = false;
  // RocksDB's own threads would see these faults at a time that no seed decides.
  for (const Fault fault : {Fault::kRot, Fault::kWipe, Fault::kFailSync, Fault::kFullDisk}) {
    WeightOf(swarm, fault) = 0;
  }
}

void DrawWatching(Draw& draw, Swarm& swarm) {
  swarm.watchers.clients = draw.Sometimes(3);
  swarm.watchers.keys = swarm.workload.keys;
  swarm.cluster.port.crowded = draw.Below(3) > 0;
  swarm.cluster.watch.page_events = draw.OneOf(size_t{1}, size_t{3}, size_t{1000});
  swarm.cluster.watch.page_bytes = draw.OneOf(size_t{1}, size_t{100}, size_t{1} << 20);
  swarm.cluster.watch.recent_bytes_max = draw.OneOf(size_t{0}, size_t{3000}, size_t{16} << 20);
  swarm.cluster.watch.inbox_bytes_max = draw.OneOf(size_t{0}, size_t{500}, size_t{16} << 20);
}

void DrawServiceClients(Draw& draw, Swarm& swarm) {
  ClusterOptions& cluster = swarm.cluster;
  cluster.watch_progress_interval = draw.OneOf(100, 500, 2000) * kMillisecond;
  swarm.lockers = draw.OneOf(0U, 0U, 2U, 6U);
  swarm.tenants = draw.Below(4) == 0;
  swarm.hoarder = draw.Below(4) == 0;
  WeightOf(swarm, Fault::kBurstOfReads) = draw.Below(8) == 0 ? 20 : 0;
  if (!swarm.hoarder) return;
  // A few lists of all keys fit, and so does each response to a watcher.
  cluster.port.budget_bytes = 16'000 + 3 * swarm.workload.keys * (swarm.workload.value_bytes + 80);
  cluster.port.budget_bytes += swarm.lockers * size_t{4200};  // Each may wait for a lock.
  cluster.port.crowded = false;
  cluster.watch.page_bytes = std::min<size_t>(cluster.watch.page_bytes, 100);
}

// Has its own random numbers, so that it changes no other setting of a seed.
void DrawSickMembers(uint64_t seed, Swarm& swarm) {
  Draw draw(seed ^ 0x51c4);
  DrawWeights(draw, swarm, {{Fault::kStarve, 8}, {Fault::kDieAhead, 16}});
  const uint64_t versions = draw.Below(8);
  if (versions == 0) swarm.cluster.max_cluster_version = kMaxClusterVersion;
  if (versions == 1) swarm.upgrade_after = draw.OneOf(1, 3, 5) * kSecond;
  if (draw.Below(3) > 0) return;
  swarm.cluster.leader_priorities.resize(kHostsMax);
  for (uint32_t& priority : swarm.cluster.leader_priorities) priority = draw.OneOf(0U, 1U, 2U, 9U);
}

void DrawRetries(Draw& draw, Swarm& swarm) {
  RetryOptions& retries = swarm.retries.emplace();
  retries.loss_permille = draw.Sometimes(250);
  retries.repeat_permille = draw.Sometimes(300);
  retries.late_permille = 20 + draw.Below(200);
  // The run lasts until the last message has arrived, so only a few can afford minutes.
  retries.late_max = draw.OneOf(2, 2, 10, 10, 10, 10, 10, 180) * kSecond;
  retries.interval.least = draw.OneOf(20, 100) * kMillisecond;
  retries.interval.spread = draw.OneOf(200, 600) * kMillisecond;
  swarm.cluster.sessions_max = draw.OneOf(0U, 0U, 3U, 8U);
}

// Has its own random numbers, so that the other seeds keep their runs. The constant selects none of
// the regression seeds that are older than the native clients.
void DrawNativeClients(uint64_t seed, Swarm& swarm) {
  Draw draw(seed ^ 0x15e30);
  if (draw.Below(4) > 0) return;
  swarm.workload.native = true;
  swarm.watchers.native = true;
  if (draw.Below(4) > 0) DrawRetries(draw, swarm);
}

void DrawBackups(Draw& draw, BackupsOptions& backups) {
  backup::Options& member = backups.member;
  member.interval = absl::Milliseconds(draw.OneOf(150, 400, 400, 1000));
  member.retention = absl::Seconds(draw.OneOf(2, 4, 8, 30));
  member.verify_interval = absl::Seconds(draw.OneOf(3, 6));
  member.heartbeat_interval = member.interval * draw.OneOf(1, 4);
  member.segment_bytes = draw.OneOf(200U, 1000U, 1U << 20);
  member.journal_bytes_max = draw.OneOf(1000U, 4000U, 1U << 20);
  backups.encrypted = draw.Below(3) > 0;
  backups.latency.spread = draw.OneOf(1, 5, 40) * kMillisecond;
  backups.latency.tail_permille = draw.Sometimes(20);
  backups.latency.tail = draw.OneOf(300, 4000) * kMillisecond;
  backups.loss_permille = draw.Sometimes(40);
  backups.late_permille = draw.Sometimes(1000);
  backups.clock_skew = draw.OneOf(0, 0, 0, 200) * kMillisecond;
  backups.clock_jump = draw.OneOf(0, 0, 0, 0, 0, 0, 3, 200'000) * kSecond;
  backups.between_faults.spread = draw.OneOf(1500, 4000) * kMillisecond;
  backups.ends_idle = draw.Below(8) == 0;
}

}  // namespace

std::string_view NameOf(Fault fault) { return kFaultNames[static_cast<size_t>(fault)]; }

std::optional<Fault> FaultNamed(std::string_view name) {
  const auto at = std::find(kFaultNames.begin(), kFaultNames.end(), name);
  if (at == kFaultNames.end()) return std::nullopt;
  return static_cast<Fault>(at - kFaultNames.begin());
}

// Add new draws at the end, so that existing seeds keep most of their settings.
Swarm DrawSwarm(uint64_t seed) {
  Draw draw(seed);
  Swarm swarm;
  ClusterOptions& cluster = swarm.cluster;
  DrawCluster(draw, cluster);
  DrawWire(draw, cluster.wire);
  // Not drawn, because that would change all other settings of these seeds.
  cluster.real_links = seed % 4 == 3;
  WeightOf(swarm, Fault::kReject) = seed % 3 * 6;
  if (seed % 16 == 3) {
    cluster.wire.bytes_per_second = kNarrowLink;
    // An append must need much less than an election timeout.
    cluster.raft.max_append_bytes = std::min<uint64_t>(cluster.raft.max_append_bytes, 10'000);
    cluster.tick = absl::Milliseconds(100);
  }
  if (seed % 16 == 11 || seed % 16 == 13) UseDistantLinks(cluster);
  DrawWorkload(draw, swarm.workload);
  swarm.faults_for = draw.OneOf(8, 15, 25) * kSecond;
  swarm.between_faults.spread = draw.OneOf(200, 1000, 4000) * kMillisecond;
  DrawWeights(draw, swarm,
              {{Fault::kCrash, 20},        {Fault::kPowerLoss, 20}, {Fault::kPowerLossOfAll, 3},
               {Fault::kPause, 12},        {Fault::kHoldLog, 10},   {Fault::kSlowDisk, 6},
               {Fault::kClockRate, 6},     {Fault::kIsolate, 12},   {Fault::kCutOneWay, 12},
               {Fault::kPartition, 12},    {Fault::kFlap, 6},       {Fault::kClog, 8},
               {Fault::kSlowLink, 4},      {Fault::kFailSync, 8},   {Fault::kFullDisk, 4},
               {Fault::kRot, 2},           {Fault::kWipe, 3},       {Fault::kAddMember, 8},
               {Fault::kChangeMember, 12}, {Fault::kReplace, 5},    {Fault::kTransfer, 16},
               {Fault::kStop, 5}});
  if (draw.Below(50) == 0) UseRealRocksDb(swarm);
  WeightOf(swarm, Fault::kRestart) = 10 + draw.Below(20);
  WeightOf(swarm, Fault::kHealWire) = 10 + draw.Below(20);
  // Situations that random faults hardly ever produce.
  DrawWeights(
      draw, swarm,
      {{Fault::kDieInstalling, 8}, {Fault::kTransferToNewborn, 4}, {Fault::kLonelyWriter, 6}});
  cluster.state_check_interval = draw.OneOf(500, 2000, 60'000) * kMillisecond;
  cluster.acknowledged_interval = kSecond;
  swarm.workload.grants = draw.Sometimes(10);
  swarm.workload.revokes = draw.Sometimes(4);
  swarm.workload.alarms = draw.Below(3) == 0 ? 1 + draw.Below(4) : 0;
  swarm.workload.leased_permille = draw.OneOf(uint64_t{100}, uint64_t{400});
  DrawWatching(draw, swarm);
  cluster.raft.max_backlog_bytes = draw.OneOf(uint64_t{0}, 40 * kEntry, uint64_t{1} << 30);
  for (Delay& delay : cluster.delays) {
    delay.at_once_permille = draw.OneOf(uint64_t{0}, uint64_t{0}, uint64_t{500}, uint64_t{950});
  }
  DrawSickMembers(seed, swarm);
  DrawNativeClients(seed, swarm);
  if (cluster.real_rocksdb) return swarm;
  WeightOf(swarm, Fault::kQuota) = draw.Sometimes(8);
  swarm.members_by_api = draw.Below(3) == 0;
  const uint64_t asks = 10 + draw.Below(30);
  DrawServiceClients(draw, swarm);
  cluster.standbys = !swarm.members_by_api && seed % 2 == 1;
  if (!swarm.members_by_api) return swarm;
  WeightOf(swarm, Fault::kAskMembers) = asks;
  // The API's rules do not know about disks, so they cannot protect the last intact copies.
  for (const Fault fault :
       {Fault::kAddMember, Fault::kChangeMember, Fault::kReplace, Fault::kWipe, Fault::kRot}) {
    WeightOf(swarm, fault) = 0;
  }
  return swarm;
}

Swarm DrawSwarmWithBackups(uint64_t seed) {
  Swarm swarm = DrawSwarm(seed);
  Draw draw(~seed);
  DrawBackups(draw, swarm.backups.emplace());
  ClusterOptions& cluster = swarm.cluster;
  cluster.real_rocksdb = false;  // Its files, and so the calls to the store, differ between runs.
  cluster.real_links = false;
  cluster.wire.bytes_per_second = 0;
  cluster.voters = draw.OneOf(1, 2, 3, 3, 3, 3, 3, 5);
  cluster.tick = absl::Milliseconds(100);
  cluster.state_check_interval = 60 * kSecond;
  cluster.port = {};
  swarm.faults_for = draw.OneOf(6, 12) * kSecond;
  swarm.workload.clients = 1 + draw.Below(3);
  swarm.workload.think.spread = draw.OneOf(150, 400, 1500) * kMillisecond;
  swarm.workload.ranges = 2;
  swarm.workload.native = false;  // BackupChecker doesn't track keys with a TTL.
  swarm.retries.reset();
  swarm.watchers.clients = 0;
  swarm.lockers = 0;
  swarm.hoarder = false;
  swarm.tenants = draw.Below(8) == 0;
  WeightOf(swarm, Fault::kBurstOfReads) = 0;
  return swarm;
}

}  // namespace kv::sim
