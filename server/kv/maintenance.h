// Replicated maintenance state: alarms, the downgrade target, the restart lock, acknowledged log
// indexes, and whether peers require TLS. It changes only through commands in the log.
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
using kvd::internal::RestartLock;
using RaisedAlarm = MaintenanceState::Alarm;

// Whether any member has an alarm of this etcdserverpb.AlarmType.
bool HasAlarm(const MaintenanceState& state, int32_t type);
bool HasAlarm(const MaintenanceState& state, int32_t type, MemberId member);
std::optional<RestartLock> HeldRestartLock(const MaintenanceState& state);
// Returns a log index that `member` is known to have acknowledged, or 0. If its log ends before
// that index, it has lost data.
Index AcknowledgedIndex(const MaintenanceState& state, MemberId member);

// These functions make a command that raises or clears an alarm.
std::string RaiseAlarmCommand(int32_t type, MemberId member);
std::string ClearAlarmCommand(int32_t type, MemberId member);

// Makes a command that acquires the restart lock, or releases it if `given_back` is set. The lock
// permits one member at a time to stop for a restart.
std::string RestartLockCommand(RestartLock permit, bool given_back);

// Makes a command that replaces MaintenanceState.acknowledged. Members not listed are dropped.
std::string AcknowledgedCommand(const std::map<MemberId, Index>& acknowledged);

std::string RequireTlsCommand(uint64_t cluster_id);

// Applies a CommandTraits::Part::kMaintenance command. Alarm and downgrade commands return etcd's
// response messages, with `revision` in the header.
Reply ChangeMaintenance(MaintenanceState& state, const CommandView& command, Revision revision);

// Fails if an alarm blocks the command. CORRUPT blocks all key changes, and NOSPACE blocks commands
// that may add data.
absl::Status CheckAlarms(const MaintenanceState& state, const CommandView& command);

}  // namespace kv
