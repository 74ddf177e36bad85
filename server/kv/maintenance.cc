#include "server/kv/maintenance.h"

#include <algorithm>

#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/internal/command.pb.h"
#include "server/kv/command_table.h"

namespace kv {
namespace {

bool HoldsPut(const etcdserverpb::TxnRequest& txn) {
  const auto holds = [](const etcdserverpb::RequestOp& op) {
    return op.has_request_put() || (op.has_request_txn() && HoldsPut(op.request_txn()));
  };
  return std::ranges::any_of(txn.success(), holds) || std::ranges::any_of(txn.failure(), holds);
}

bool MayGrow(const CommandView& command) {
  if (command.kind != kvd::internal::TXN) return true;
  const absl::StatusOr<etcdserverpb::TxnRequest> txn = BodyOf<etcdserverpb::TxnRequest>(command);
  return txn.ok() && HoldsPut(*txn);
}

void SetPermit(const StopPermit& permit, kvd::internal::StopPermit* message) {
  message->set_member_id(permit.member);
  message->set_boot_epoch(permit.boot_epoch);
  message->set_unknown_reason(permit.unknown_reason);
}

StopPermit GetPermit(const kvd::internal::StopPermit& message) {
  return {.member = message.member_id(),
          .boot_epoch = message.boot_epoch(),
          .unknown_reason = message.unknown_reason()};
}

void SetAcknowledged(const std::map<MemberId, Index>& acknowledged,
                     kvd::internal::Acknowledged* message) {
  for (const auto& [id, index] : acknowledged) {
    auto* member = message->add_members();
    member->set_member_id(id);
    member->set_index(index);
  }
}

std::string AlarmCommand(const RaisedAlarm& alarm, etcdserverpb::AlarmRequest::AlarmAction action) {
  etcdserverpb::AlarmRequest request;
  request.set_action(action);
  request.set_memberid(alarm.member);
  request.set_alarm(static_cast<etcdserverpb::AlarmType>(alarm.type));
  return EncodeCommand(kvd::internal::ALARM, request.SerializeAsString());
}

std::map<MemberId, Index> GetAcknowledged(const kvd::internal::Acknowledged& message) {
  std::map<MemberId, Index> acknowledged;
  for (const auto& member : message.members()) acknowledged[member.member_id()] = member.index();
  return acknowledged;
}

// Takes or releases the permit. Taking fails if another member holds it. Releasing a permit that is
// not held does nothing.
Reply DoStopPermit(Maintenance& state, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::StopPermit>(command));
  const StopPermit permit = GetPermit(request);
  if (request.given_back()) {
    const bool held = state.permit && state.permit->member == permit.member &&
                      state.permit->boot_epoch == permit.boot_epoch;
    if (held) state.permit.reset();
    return {};
  }
  if (state.permit && state.permit->member != permit.member) {
    return FailedPrecondition("member {:x} has the permit to stop", state.permit->member);
  }
  state.permit = permit;
  return {};
}

// Replaces state.acknowledged with the request's indexes, but never lowers a member's index.
Reply DoAcknowledged(Maintenance& state, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::Acknowledged>(command));
  std::map<MemberId, Index> acknowledged = GetAcknowledged(request);
  for (auto& [id, index] : acknowledged) {
    const auto before = state.acknowledged.find(id);
    if (before != state.acknowledged.end()) index = std::max(index, before->second);
  }
  state.acknowledged = std::move(acknowledged);
  return {};
}

Reply DoRequireTls(Maintenance& state, const CommandView& command) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<kvd::internal::RequireTls>(command));
  state.tls_required_cluster_id = request.cluster_id();
  return {};
}

Reply DoAlarm(Maintenance& state, const CommandView& command, Revision revision) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<etcdserverpb::AlarmRequest>(command));
  etcdserverpb::AlarmResponse response;
  const RaisedAlarm alarm{.type = request.alarm(), .member = request.memberid()};
  const auto at = std::lower_bound(state.alarms.begin(), state.alarms.end(), alarm);
  const bool raised = at != state.alarms.end() && *at == alarm;
  if (request.action() == etcdserverpb::AlarmRequest::ACTIVATE &&
      alarm.type != etcdserverpb::NONE) {
    if (!raised && state.alarms.size() >= kAlarmsMax) {
      return ResourceExhausted("too many alarms: the limit is {}; disarm some of them", kAlarmsMax);
    }
    if (!raised) state.alarms.insert(at, alarm);
  } else if (request.action() == etcdserverpb::AlarmRequest::DEACTIVATE && raised) {
    state.alarms.erase(at);
  } else {
    return RepliedAt(revision, std::move(response));
  }
  etcdserverpb::AlarmMember* member = response.add_alarms();
  member->set_memberid(alarm.member);
  member->set_alarm(request.alarm());
  return RepliedAt(revision, std::move(response));
}

Reply DoDowngrade(Maintenance& state, const CommandView& command, Revision revision) {
  ASSIGN_OR_RETURN(const auto& request, BodyOf<etcdserverpb::DowngradeRequest>(command));
  if (request.action() == etcdserverpb::DowngradeRequest::ENABLE) {
    if (!state.downgrade_target.empty()) return ToStatus(api::Error::kDowngradeInProcess);
    state.downgrade_target = request.version();
  } else if (request.action() == etcdserverpb::DowngradeRequest::CANCEL) {
    state.downgrade_target.clear();
  }
  return RepliedAt(revision, etcdserverpb::DowngradeResponse());
}

}  // namespace

bool Maintenance::Raised(int32_t type) const {
  return std::ranges::find(alarms, type, &RaisedAlarm::type) != alarms.end();
}

bool Maintenance::Raised(const RaisedAlarm& alarm) const {
  return std::binary_search(alarms.begin(), alarms.end(), alarm);
}

std::string RaiseAlarmCommand(const RaisedAlarm& alarm) {
  return AlarmCommand(alarm, etcdserverpb::AlarmRequest::ACTIVATE);
}
std::string EndAlarmCommand(const RaisedAlarm& alarm) {
  return AlarmCommand(alarm, etcdserverpb::AlarmRequest::DEACTIVATE);
}

std::string Encode(const Maintenance& state) {
  kvd::internal::MaintenanceState message;
  for (const RaisedAlarm& alarm : state.alarms) {
    auto* out = message.add_alarms();
    out->set_type(alarm.type);
    out->set_member_id(alarm.member);
  }
  message.set_downgrade_target(state.downgrade_target);
  if (state.permit) SetPermit(*state.permit, message.mutable_permit());
  if (!state.acknowledged.empty()) {
    SetAcknowledged(state.acknowledged, message.mutable_acknowledged());
  }
  message.set_tls_required_cluster_id(state.tls_required_cluster_id);
  return message.SerializeAsString();
}

std::optional<Maintenance> DecodeMaintenance(std::string_view bytes) {
  kvd::internal::MaintenanceState message;
  if (!message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return std::nullopt;
  Maintenance state;
  for (const auto& alarm : message.alarms()) {
    state.alarms.push_back({.type = alarm.type(), .member = alarm.member_id()});
  }
  state.downgrade_target = message.downgrade_target();
  if (message.has_permit()) state.permit = GetPermit(message.permit());
  state.acknowledged = GetAcknowledged(message.acknowledged());
  state.tls_required_cluster_id = message.tls_required_cluster_id();
  return state;
}

std::string StopPermitCommand(const StopPermit& permit, bool given_back) {
  kvd::internal::StopPermit body;
  SetPermit(permit, &body);
  body.set_given_back(given_back);
  return EncodeCommand(kvd::internal::STOP_PERMIT, body.SerializeAsString());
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

Reply ChangeMaintenance(Maintenance& state, const CommandView& command, Revision revision) {
  if (command.kind == kvd::internal::ALARM) return DoAlarm(state, command, revision);
  if (command.kind == kvd::internal::DOWNGRADE) return DoDowngrade(state, command, revision);
  if (command.kind == kvd::internal::STOP_PERMIT) return DoStopPermit(state, command);
  if (command.kind == kvd::internal::ACKNOWLEDGED) return DoAcknowledged(state, command);
  if (command.kind == kvd::internal::REQUIRE_TLS) return DoRequireTls(state, command);
  return UnknownKindError(command.kind);
}

absl::Status CheckAlarms(const Maintenance& state, const CommandView& command) {
  if (state.alarms.empty()) return absl::OkStatus();
  using Alarms = CommandTraits::Alarms;
  const Alarms refused_by = TraitsOf(command.kind).value_or(CommandTraits()).refused_by;
  if (refused_by == Alarms::kNone) return absl::OkStatus();
  if (state.Raised(etcdserverpb::CORRUPT)) return ToStatus(api::Error::kCorrupt);
  if (state.Raised(etcdserverpb::NOSPACE) && refused_by == Alarms::kAll && MayGrow(command)) {
    return ToStatus(api::Error::kNoSpace);
  }
  return absl::OkStatus();
}

}  // namespace kv
