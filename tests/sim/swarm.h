// The random settings of a run, drawn from its seed: cluster, load and faults.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string_view>

#include "tests/sim/client.h"
#include "tests/sim/cluster.h"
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
  kDieAdopting,
  kTransferToNewborn,
  kLonelyWriter,
  kAskMembers,
  kQuota,
  kBurstOfReads,
};
inline constexpr size_t kFaults = 30;
std::string_view NameOf(Fault fault);
std::optional<Fault> FaultNamed(std::string_view name);

inline constexpr size_t kHostsMax = 14;  // Of one run, including wiped ones.

// The settings of one run. They vary between calm and extreme, and some kinds of faults are absent
// in each run, so that frequent faults do not always hide rare bugs ("swarm testing").
struct Swarm {
  ClusterOptions cluster;
  WorkloadOptions workload;
  WatchersOptions watchers;
  uint64_t lockers = 0;
  bool tenants = false;  // Users are enabled.
  bool hoarder = false;  // A client opens calls and does not read them.
  Time faults_for = 20 * kSecond;
  bool members_by_api = false;  // Members are changed through the API only.
  Delay between_faults{.least = 50 * kMillisecond, .spread = 2 * kSecond};
  std::array<uint64_t, kFaults> weights{};  // Relative frequency, by Fault.
};
Swarm DrawSwarm(uint64_t seed);

}  // namespace kv::sim
