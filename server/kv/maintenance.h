// Cluster-wide state besides the keys: alarms, the target version of a downgrade, the permit to
// stop, and whether members require TLS. Only commands of the log change this state.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "base/entry.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// The maximum number of raised alarms. Clients may raise alarms of any type for any member.
inline constexpr size_t kAlarmsMax = 256;

// The state is kept in memory as the same message that is stored in the database.
using kvd::internal::MaintenanceState;
using kvd::internal::StopPermit;
using RaisedAlarm = MaintenanceState::Alarm;

// Whether any member has an alarm of this etcdserverpb.AlarmType.
bool HasAlarm(const MaintenanceState& state, int32_t type);
bool HasAlarm(const MaintenanceState& state, int32_t type, MemberId member);
std::optional<StopPermit> HeldPermit(const MaintenanceState& state);
// Returns a log index that `member` is known to have acknowledged, or 0. If its log ends before
// that index, it has lost data.
Index AcknowledgedIndex(const MaintenanceState& state, MemberId member);

// These functions make a command that raises or clears the alarm.
std::string RaiseAlarmCommand(int32_t type, MemberId member);
std::string EndAlarmCommand(int32_t type, MemberId member);

// Makes a command that takes the permit, or gives it back.
std::string StopPermitCommand(StopPermit permit, bool given_back);

// Makes a command that replaces MaintenanceState.acknowledged. Members not listed are dropped.
std::string AcknowledgedCommand(const std::map<MemberId, Index>& acknowledged);

std::string RequireTlsCommand(uint64_t cluster_id);

// Applies a command of CommandTraits::Part::kMaintenance. Alarms and downgrades get the responses
// of etcd, with `revision` in the header.
Reply ChangeMaintenance(MaintenanceState& state, const CommandView& command, Revision revision);

// Fails if an alarm forbids the command. CORRUPT forbids every change of keys. NOSPACE forbids
// commands that may add data.
absl::Status CheckAlarms(const MaintenanceState& state, const CommandView& command);

}  // namespace kv
