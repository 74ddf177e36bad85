// The random settings of a run, drawn from its seed: cluster, load and faults.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string_view>

#include "server/ops/backup/options.h"
#include "tests/sim/client.h"
#include "tests/sim/cluster.h"
#include "tests/sim/retriers.h"
#include "tests/sim/watchers.h"

namespace kv::sim {

enum class Fault : uint8_t {
  kCrash,
  kPowerLoss,
  kPowerLossOfAll,
  kRestart,
  kPause,
  kHoldLog,
  kSlowDisk,
  kClockRate,
  kIsolate,
  kCutOneWay,
  kPartition,
  kFlap,
  kClog,
  kSlowLink,
  kHealWire,
  kFailSync,
  kFullDisk,
  kRot,
  kWipe,
  kAddMember,
  kChangeMember,
  kReplace,
  kTransfer,
  kStop,
  kDieInstalling,
  kTransferToNewborn,
  kLonelyWriter,
  kAskMembers,
  kQuota,
  kBurstOfReads,
  kReject,
  kStarve,
  kDieAhead,
};
inline constexpr size_t kFaults = 33;
std::string_view NameOf(Fault fault);
std::optional<Fault> FaultNamed(std::string_view name);

inline constexpr size_t kHostsMax = 14;  // Of one run, including wiped ones.

struct BackupsOptions {
  backup::Options member;  // Only its durations and sizes.
  bool encrypted = false;
  Delay latency;               // Of a request to the store, and of its response.
  uint64_t loss_permille = 0;  // Of either.
  uint64_t late_permille = 0;  // Of the failed changes: they take effect later.
  Time clock_skew = 0;         // The largest error of a clock at first,
  Time clock_jump = 0;         // and after a jump. 0: there are no jumps.
  Delay between_faults;
  bool ends_idle = false;  // The run also checks what an idle cluster uploads.
};

// The settings of one run. They vary between calm and extreme, and some kinds of faults are absent
// in each run, so that frequent faults do not always hide rare bugs ("swarm testing").
struct Swarm {
  ClusterOptions cluster;
  WorkloadOptions workload;
  WatchersOptions watchers;
  std::optional<BackupsOptions> backups;
  std::optional<RetryOptions> retries;  // Needs `workload.native`.
  uint64_t lockers = 0;
  bool tenants = false;  // Users are enabled.
  bool hoarder = false;  // A client opens calls and does not read them.
  Time faults_for = 20 * kSecond;
  // If set, the founders begin with kMaxClusterVersion, and are upgraded after this time.
  std::optional<Time> upgrade_after;
  bool members_by_api = false;  // Members are changed through the API only.
  Delay between_faults{.least = 50 * kMillisecond, .spread = 2 * kSecond};
  std::array<uint64_t, kFaults> weights{};  // Relative frequency, by Fault.
};
Swarm DrawSwarm(uint64_t seed);
Swarm DrawSwarmWithBackups(uint64_t seed);  // Has a smaller cluster and less load.

}  // namespace kv::sim
