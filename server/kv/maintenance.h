// Cluster-wide state besides the keys: alarms, the target version of a downgrade, the permit to
// stop, and whether members require TLS. Only commands of the log change this state.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "base/entry.h"
#include "server/kv/command.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// The maximum number of raised alarms. Clients may raise alarms of any type for any member.
inline constexpr size_t kAlarmsMax = 256;

struct RaisedAlarm {
  int32_t type = 0;  // An etcdserverpb.AlarmType.
  MemberId member = 0;
  friend auto operator<=>(const RaisedAlarm&, const RaisedAlarm&) = default;
};

// The permit for one member to stop for a short time, such as a restart.
struct StopPermit {
  MemberId member = 0;
  uint64_t boot_epoch = 0;  // Identifies the process of the member that may stop.
  bool unknown_reason = false;
  friend bool operator==(const StopPermit&, const StopPermit&) = default;
};

struct Maintenance {
  std::vector<RaisedAlarm> alarms;   // The alarms are sorted, without duplicates.
  std::string downgrade_target;      // A version such as "3.6.0". Empty if there is no downgrade.
  std::optional<StopPermit> permit;  // Only one member has it at a time.
  // For each member, a log index that it is known to have acknowledged. A member whose log ends
  // before that index has lost data.
  std::map<MemberId, Index> acknowledged;
  uint64_t tls_required_cluster_id = 0;  // The cluster that requires TLS (process/tls_enforcer.h).

  bool Raised(int32_t type) const;  // Whether any member has an alarm of this type.
  bool Raised(const RaisedAlarm& alarm) const;
  friend bool operator==(const Maintenance&, const Maintenance&) = default;
};

// The encoding is deterministic. Decoding returns nothing if the bytes are malformed.
std::string Encode(const Maintenance& state);
std::optional<Maintenance> DecodeMaintenance(std::string_view bytes);

// These functions make a command that raises or clears the alarm.
std::string RaiseAlarmCommand(const RaisedAlarm& alarm);
std::string EndAlarmCommand(const RaisedAlarm& alarm);

// Makes a command that takes the permit, or gives it back.
std::string StopPermitCommand(const StopPermit& permit, bool given_back);

// Makes a command that replaces Maintenance::acknowledged. Members not listed are dropped.
std::string AcknowledgedCommand(const std::map<MemberId, Index>& acknowledged);

std::string RequireTlsCommand(uint64_t cluster_id);

// Applies a command of CommandTraits::Part::kMaintenance. Alarms and downgrades get the responses
// of etcd, with `revision` in the header.
Reply ChangeMaintenance(Maintenance& state, const CommandView& command, Revision revision);

// Fails if an alarm forbids the command. CORRUPT forbids every change of keys. NOSPACE forbids
// commands that may add data.
absl::Status CheckAlarms(const Maintenance& state, const CommandView& command);

}  // namespace kv
