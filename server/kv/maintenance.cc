#include "server/kv/maintenance.h"

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/kv/command_table.h"

namespace kv {
namespace {

bool ContainsPut(const etcdserverpb::TxnRequest& txn) {
  const auto contains_put = [](const etcdserverpb::RequestOp& op) {
    return op.has_request_put() || (op.has_request_txn() && ContainsPut(op.request_txn()));
  };
  return std::ranges::any_of(txn.success(), contains_put) ||
         std::ranges::any_of(txn.failure(), contains_put);
}

bool MayAddData(const CommandView& command) {
  if (command.kind != kvd::internal::TXN) return true;
  const auto txn = TxnBodyOf(command);
  return txn.ok() && ContainsPut(**txn);
}

void SetAcknowledged(const std::map<MemberId, Index>& acknowledged,
                     kvd::internal::Acknowledged* message) {
  for (const auto& [id, index] : acknowledged) {
    auto* member = message->add_members();
    member->set_member_id(id);
    member->set_index(index);
  }
}

std::string AlarmCommand(etcdserverpb::AlarmRequest::AlarmAction action, int32_t type,
                         MemberId member) {
  etcdserverpb::AlarmRequest request;
  request.set_action(action);
  request.set_memberid(member);
  request.set_alarm(static_cast<etcdserverpb::AlarmType>(type));
  return EncodeCommand(kvd::internal::ALARM, request.SerializeAsString());
}

auto FindAlarm(const MaintenanceState& state, int32_t type, MemberId member) {
  return std::find_if(state.alarms().begin(), state.alarms().end(), [=](const RaisedAlarm& alarm) {
    return alarm.type() == type && alarm.member_id() == member;
  });
}

void InsertAlarm(MaintenanceState& state, int32_t type, MemberId member) {
  RaisedAlarm* alarm = state.add_alarms();
  alarm->set_type(type);
  alarm->set_member_id(member);
  std::sort(state.mutable_alarms()->pointer_begin(), state.mutable_alarms()->pointer_end(),
            [](const RaisedAlarm* a, const RaisedAlarm* b) {
              return std::pair(a->type(), a->member_id()) < std::pair(b->type(), b->member_id());
            });
}

// Acquires or releases the restart lock. Acquiring fails if another member holds the lock, and
// releasing a lock that the member doesn't hold does nothing.
Reply DoRestartLock(MaintenanceState& state, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<RestartLock>(command));
  const RestartLock& held = state.permit();
  const bool same_member = held.member_id() == request.member_id();
  if (request.given_back()) {
    if (same_member && held.boot_epoch() == request.boot_epoch()) state.clear_permit();
    return {};
  }
  if (state.has_permit() && !same_member) {
    return FailedPrecondition("member {:x} holds the restart lock", held.member_id());
  }
  *state.mutable_permit() = request;
  // Drop fields from newer kvd versions, so that all members store the same bytes.
  state.mutable_permit()->DiscardUnknownFields();
  return {};
}

// Replaces state.acknowledged with the request's indexes, but never lowers a member's index.
Reply DoAcknowledged(MaintenanceState& state, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::Acknowledged>(command));
  std::map<MemberId, Index> acknowledged;
  for (const auto& member : request.members()) acknowledged[member.member_id()] = member.index();
  for (const auto& before : state.acknowledged().members()) {
    const auto at = acknowledged.find(before.member_id());
    if (at != acknowledged.end()) at->second = std::max<Index>(at->second, before.index());
  }
  state.clear_acknowledged();
  if (!acknowledged.empty()) SetAcknowledged(acknowledged, state.mutable_acknowledged());
  return {};
}

Reply DoRequireTls(MaintenanceState& state, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::RequireTls>(command));
  state.set_tls_required_cluster_id(request.cluster_id());
  return {};
}

Reply DoAlarm(MaintenanceState& state, const CommandView& command, Revision revision) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<etcdserverpb::AlarmRequest>(command));
  etcdserverpb::AlarmResponse response;
  const auto at = FindAlarm(state, request.alarm(), request.memberid());
  const bool raised = at != state.alarms().end();
  if (request.action() == etcdserverpb::AlarmRequest::ACTIVATE &&
      request.alarm() != etcdserverpb::NONE) {
    if (!raised && std::cmp_greater_equal(state.alarms_size(), kAlarmsMax)) {
      return ResourceExhausted("too many alarms: the limit is {}; disarm some of them", kAlarmsMax);
    }
    if (!raised) InsertAlarm(state, request.alarm(), request.memberid());
  } else if (request.action() == etcdserverpb::AlarmRequest::DEACTIVATE && raised) {
    state.mutable_alarms()->erase(at);
  } else {
    return ReplyWithRevision(revision, std::move(response));
  }
  etcdserverpb::AlarmMember* member = response.add_alarms();
  member->set_memberid(request.memberid());
  member->set_alarm(request.alarm());
  return ReplyWithRevision(revision, std::move(response));
}

Reply DoDowngrade(MaintenanceState& state, const CommandView& command, Revision revision) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<etcdserverpb::DowngradeRequest>(command));
  if (request.action() == etcdserverpb::DowngradeRequest::ENABLE) {
    if (!state.downgrade_target().empty()) return ToStatus(api::Error::kDowngradeInProcess);
    state.set_downgrade_target(request.version());
  } else if (request.action() == etcdserverpb::DowngradeRequest::CANCEL) {
    state.clear_downgrade_target();
  }
  return ReplyWithRevision(revision, etcdserverpb::DowngradeResponse());
}

}  // namespace

bool HasAlarm(const MaintenanceState& state, int32_t type) {
  return std::ranges::any_of(state.alarms(),
                             [type](const RaisedAlarm& alarm) { return alarm.type() == type; });
}

bool HasAlarm(const MaintenanceState& state, int32_t type, MemberId member) {
  return FindAlarm(state, type, member) != state.alarms().end();
}

std::optional<RestartLock> HeldRestartLock(const MaintenanceState& state) {
  if (!state.has_permit()) return std::nullopt;
  return state.permit();
}

Index AcknowledgedIndex(const MaintenanceState& state, MemberId member) {
  for (const auto& each : state.acknowledged().members()) {
    if (each.member_id() == member) return each.index();
  }
  return 0;
}

std::string RaiseAlarmCommand(int32_t type, MemberId member) {
  return AlarmCommand(etcdserverpb::AlarmRequest::ACTIVATE, type, member);
}
std::string ClearAlarmCommand(int32_t type, MemberId member) {
  return AlarmCommand(etcdserverpb::AlarmRequest::DEACTIVATE, type, member);
}

std::string RestartLockCommand(RestartLock permit, bool given_back) {
  permit.set_given_back(given_back);
  return EncodeCommand(kvd::internal::STOP_PERMIT, permit.SerializeAsString());
}

std::string AcknowledgedCommand(const std::map<MemberId, Index>& acknowledged) {
  kvd::internal::Acknowledged body;
  SetAcknowledged(acknowledged, &body);
  return EncodeCommand(kvd::internal::ACKNOWLEDGED, body.SerializeAsString());
}

std::string RequireTlsCommand(uint64_t cluster_id) {
  kvd::internal::RequireTls body;
  body.set_cluster_id(cluster_id);
  return EncodeCommand(kvd::internal::REQUIRE_TLS, body.SerializeAsString());
}

Reply ChangeMaintenance(MaintenanceState& state, const CommandView& command, Revision revision) {
  if (command.kind == kvd::internal::ALARM) return DoAlarm(state, command, revision);
  if (command.kind == kvd::internal::DOWNGRADE) return DoDowngrade(state, command, revision);
  if (command.kind == kvd::internal::STOP_PERMIT) return DoRestartLock(state, command);
  if (command.kind == kvd::internal::ACKNOWLEDGED) return DoAcknowledged(state, command);
  if (command.kind == kvd::internal::REQUIRE_TLS) return DoRequireTls(state, command);
  return UnknownKindError(command.kind);
}

absl::Status CheckAlarms(const MaintenanceState& state, const CommandView& command) {
  if (state.alarms().empty()) return absl::OkStatus();
  using Alarms = CommandTraits::Alarms;
  const Alarms blocked_by = TraitsOf(command.kind).value_or(CommandTraits()).blocked_by;
  if (blocked_by == Alarms::kNone) return absl::OkStatus();
  if (HasAlarm(state, etcdserverpb::CORRUPT)) return ToStatus(api::Error::kCorrupt);
  if (HasAlarm(state, etcdserverpb::NOSPACE) && blocked_by == Alarms::kAll && MayAddData(command)) {
    return ToStatus(api::Error::kNoSpace);
  }
  return absl::OkStatus();
}

}  // namespace kv
