#include "server/api/services/maintenance/maintenance_service.h"

#include <fmt/format.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "base/status.h"
#include "base/version.h"
#include "proto/error_details.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/common/responses.h"
#include "server/api/services/common/validate.h"
#include "server/kv/kv_backend.h"
#include "server/kv/kv_store.h"
#include "storage/disk/disk_watch.h"
#include "storage/disk/files.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::api {

namespace {

// Formats an alarm as etcd does in Status.errors: Go's text form of the protobuf message.
std::string AlarmText(const RaisedAlarm& alarm) {
  std::string text = alarm.member_id() == 0 ? "" : fmt::format("memberID:{} ", alarm.member_id());
  const auto type = static_cast<etcdserverpb::AlarmType>(alarm.type());
  return text + "alarm:" +
         (etcdserverpb::AlarmType_IsValid(type) ? etcdserverpb::AlarmType_Name(type)
                                                : std::to_string(alarm.type()));
}

absl::Status CheckAlarmAction(const etcdserverpb::AlarmRequest& request) {
  if (etcdserverpb::AlarmRequest::AlarmAction_IsValid(request.action())) return absl::OkStatus();
  return InvalidArgument("unknown alarm action {}; use GET (0), ACTIVATE (1) or DEACTIVATE (2)",
                         static_cast<int>(request.action()));
}

using OpenedFile = absl::StatusOr<std::unique_ptr<SnapshotFileSource>>;

// Fails if `more_bytes` of temporary export files would bring the disk close to the point where the
// SpaceGuard rejects writes.
absl::Status CheckRoomToExport(DiskSpace disk, uint64_t backlog_bytes, uint64_t more_bytes) {
  constexpr uint64_t kMarginBytes = uint64_t{128} << 20;
  // The SpaceGuard requires as much free space as kvd uses. New files count twice, because they
  // both take free space and add to the used space.
  const uint64_t needed = disk.used + 2 * more_bytes + kMarginBytes;
  // As in the SpaceGuard, log entries kept for lagging members (the backlog) count as free space.
  if (disk.total() == 0 || disk.free + 2 * backlog_bytes > needed) return absl::OkStatus();
  return WithReason(ErrorDetails::REASON_STORE_FULL,
                    ResourceExhausted("not enough disk space to sort the keys for a backup in "
                                      "etcd's format; expand the member's "
                                      "disk, or start it with --snapshot-format=kvd"));
}

OpenedFile OpenInEtcdFormat(const MaintenanceService::Parts& parts, const std::string& path,
                            const SnapshotStreams::Check& check) {
  const OnProgress may_continue = [&, measure = parts.options.measure_disk](
                                      std::string_view step, auto...) -> absl::Status {
    RETURN_IF_ERROR(check());
    if (parts.store.health() != raft::Health::kHealthy) {
      return absl::DataLossError(
          "this member's data is corrupt; take the backup from another member");
    }
    if (step != kSortingStep || !measure) return absl::OkStatus();
    return CheckRoomToExport(measure().value_or(DiskSpace()), parts.replica.backlog_bytes(),
                             /*more_bytes=*/0);
  };
  RETURN_IF_ERROR(may_continue("", 0, 0));
  RETURN_IF_ERROR(CreateDirectories(parts.backend.env(), ParentDirectory(path)));
  return parts.options.export_to_etcd(parts.backend.env(), parts.store.Latest(), path,
                                      may_continue);
}

OpenedFile OpenInKvdFormat(const MaintenanceService::Parts& parts, const std::string& path) {
  ASSIGN_OR_RETURN(KvBackend::SnapshotCopy copied, parts.backend.Copy(path));
  SnapshotFileHeader header{.cluster_id = parts.replica.cluster_id(),
                            .cluster_version = copied.cluster_version,
                            .revision = copied.head.revision,
                            .compacted = copied.head.compacted,
                            .keys = copied.head.keys,
                            .manifest = copied.snapshot.manifest};
  return std::make_unique<SnapshotFileSource>(parts.backend.env(), std::move(copied.snapshot),
                                              std::move(header));
}

OpenedFile OpenSnapshotFile(const MaintenanceService::Parts& parts, uint64_t number,
                            const SnapshotStreams::Check& check) {
  // The directory `outgoing` is emptied at every start, so a crash leaves no copy behind.
  const std::string path = fmt::format("{}/outgoing/backup-{}", parts.backend.data_dir(), number);
  OpenedFile file = parts.options.snapshot_format == SnapshotFormat::kEtcd
                        ? OpenInEtcdFormat(parts, path, check)
                        : OpenInKvdFormat(parts, path);
  if (!file.ok()) RemoveDirectory(parts.backend.env(), path).IgnoreError();
  return file;
}

}  // namespace

MaintenanceService::MaintenanceService(const Parts& parts)
    : parts_(parts),
      snapshot_streams_(&parts.runtime, [this, number = uint64_t{0}](const auto& check) mutable {
        return OpenSnapshotFile(parts_, ++number, check);
      }) {}

std::string MaintenanceService::SnapshotWarning() const {
  constexpr uint64_t kSortedInMemory = uint64_t{2} << 20;
  // An export in etcd's format sorts the keys in temporary files, without the large values.
  // Estimate the size of those files, and add 25% below to give the operator time to act.
  const auto keys = static_cast<uint64_t>(parts_.store.applied_state().keys);
  const DiskSpace disk = parts_.space.disk();
  const uint64_t bytes =
      std::min({parts_.store.data_bytes(), disk.used, keys * kOutOfLineBytesMin});
  if (parts_.options.snapshot_format != SnapshotFormat::kEtcd || bytes < kSortedInMemory) return {};
  const absl::Status room = CheckRoomToExport(disk, parts_.replica.backlog_bytes(), bytes / 4 * 5);
  return room.ok() ? "" : fmt::format("`snapshot save` may fail: {}", Message(room));
}

void MaintenanceService::Status(const Call&, etcdserverpb::StatusRequest,
                                Done<etcdserverpb::StatusResponse> done) {
  const ReplicaStatus replica = parts_.replica.Status();
  const AppliedState state = parts_.store.applied_state();
  // The size is never 0, because etcdctl divides by it.
  const auto bytes = std::max<int64_t>(static_cast<int64_t>(parts_.store.data_bytes()), 1);
  etcdserverpb::StatusResponse response;
  response.mutable_header()->set_revision(state.revision);
  parts_.context.FillHeader(response.mutable_header());
  response.set_version(std::string(kApiVersion));
  response.set_dbsize(bytes);
  response.set_leader(parts_.replica.leader());
  // `replica` is a cached status, so its commit index may lag behind the applied index.
  response.set_raftindex(std::max(replica.commit, state.applied.index));
  response.set_raftterm(parts_.replica.term());
  response.set_raftappliedindex(state.applied.index);
  if (response.leader() == 0) response.add_errors(std::string(Error::kNoLeader.text));
  if (const std::optional<DiskHang> hang = FindDiskHang()) {
    response.add_errors(fmt::format("slow disk: {}", hang->text));
  }
  const bool is_stalled = parts_.store.health() == raft::Health::kStalled;
  if (replica.core.repair) {
    response.add_errors(is_stalled ? "damaged disk; the member cannot apply its log"
                                   : "disk corruption");
  }
  const std::shared_ptr<const MaintenanceState> maintenance = parts_.store.maintenance();
  for (const RaisedAlarm& alarm : maintenance->alarms()) response.add_errors(AlarmText(alarm));
  response.set_dbsizeinuse(bytes);  // There is nothing that a defragmentation would free.
  response.set_islearner(parts_.store.members().IsLearner(parts_.replica.id()));
  response.set_storageversion(std::string(kClusterVersion));
  response.set_dbsizequota(parts_.space.limit());
  response.mutable_downgradeinfo()->set_enabled(!maintenance->downgrade_target().empty());
  response.mutable_downgradeinfo()->set_targetversion(maintenance->downgrade_target());
  std::move(done)(std::move(response));
}

Task<Encoded<etcdserverpb::AlarmResponse>> MaintenanceService::Alarm(
    const Call& call, Received<etcdserverpb::AlarmRequest> request) {
  CO_RETURN_IF_ERROR(CheckAlarmAction(request.message));
  if (request.message.action() != etcdserverpb::AlarmRequest::GET) {
    CO_RETURN_IF_ERROR(parts_.context.PermissionsOf(call.principal).CheckRoot());
    co_return co_await parts_.context.Propose<etcdserverpb::AlarmResponse>(
        call, EncodeCommand(kvd::internal::ALARM, request.bytes));
  }
  // Wait for a read index, so that listing alarms needs a quorum, as in etcd.
  CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call));
  const int32_t type = request.message.alarm();
  etcdserverpb::AlarmResponse response;
  parts_.context.FillCurrentHeader(response.mutable_header());
  const std::shared_ptr<const MaintenanceState> maintenance = parts_.store.maintenance();
  for (const RaisedAlarm& alarm : maintenance->alarms()) {
    if (type != etcdserverpb::NONE && type != alarm.type()) continue;
    etcdserverpb::AlarmMember* member = response.add_alarms();
    member->set_memberid(alarm.member_id());
    member->set_alarm(static_cast<etcdserverpb::AlarmType>(alarm.type()));
  }
  co_return Encoded<etcdserverpb::AlarmResponse>{response.SerializeAsString()};
}

Task<etcdserverpb::HashKVResponse> MaintenanceService::HashKv(const Call& call,
                                                              etcdserverpb::HashKVRequest request) {
  const auto hash =
      [&](const ShouldContinue& should_continue) -> absl::StatusOr<etcdserverpb::HashKVResponse> {
    auto response = parts_.backend.HashKv(
        request.revision(), [&] { return !parts_.context.stopping() && should_continue(); });
    if (!response.ok() && parts_.context.stopping()) return ToStatus(Error::kStopped);
    RETURN_IF_ERROR(response.status());
    parts_.context.FillHeader(response->mutable_header());
    return response;
  };
  co_return co_await RunRead(parts_.reads, ReadScheduler::Long(call), hash);
}

Task<etcdserverpb::HashResponse> MaintenanceService::Hash(const Call& call,
                                                          etcdserverpb::HashRequest) {
  CO_ASSIGN_OR_RETURN(const etcdserverpb::HashKVResponse keys,
                      co_await HashKv(call, etcdserverpb::HashKVRequest()));
  auto response = WithHeaderOf<etcdserverpb::HashResponse>(keys);
  response.set_hash(keys.hash());
  co_return response;
}

void MaintenanceService::Defragment(const Call&, etcdserverpb::DefragmentRequest,
                                    Done<etcdserverpb::DefragmentResponse> done) {
  std::move(done)(etcdserverpb::DefragmentResponse());
}

void MaintenanceService::Snapshot(const Call& call, etcdserverpb::SnapshotRequest,
                                  Writer<etcdserverpb::SnapshotResponse>* writer) {
  snapshot_streams_.Send(call, writer,
                         [this, principal = call.principal, waits = call.client_waits] {
                           if (parts_.context.stopping()) return ToStatus(Error::kStopped);
                           if (!waits()) return CanceledError();
                           return parts_.context.PermissionsOf(principal).CheckRoot();
                         });
}

Task<etcdserverpb::MoveLeaderResponse> MaintenanceService::MoveLeader(
    const Call& call, etcdserverpb::MoveLeaderRequest request) {
  // Unlike in etcd, a follower forwards the request, because the client might be unable to reach
  // the leader. The leader doesn't learn who asked, so authorize the caller here, after catching
  // up.
  CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call, Need::kRoot));
  const MemberId target = request.targetid();
  if (!parts_.store.members().IsVoter(target)) co_return ToStatus(Error::kBadLeaderTransferee);
  const ReplicaError error = co_await Await<ReplicaError>([&](auto done) {
    parts_.replica.TransferLeadership(target, parts_.context.TimeoutFor(call), std::move(done));
  });
  if (error == ReplicaError::kNone) co_return etcdserverpb::MoveLeaderResponse();
  if (error != ReplicaError::kNotAccepted) co_return ToStatus(error);
  co_return WithReason(
      ErrorDetails::REASON_TIMED_OUT,
      UnknownError("etcdserver: request timed out, leader transfer took too long"));
}

Task<etcdserverpb::DowngradeResponse> MaintenanceService::Downgrade(
    const Call& call, etcdserverpb::DowngradeRequest request) {
  if (!etcdserverpb::DowngradeRequest::DowngradeAction_IsValid(request.action())) {
    co_return absl::UnknownError("etcdserver: unknown method");
  }
  std::string target;
  if (request.action() != etcdserverpb::DowngradeRequest::CANCEL) {
    CO_ASSIGN_OR_RETURN(target, DowngradeTarget(request.version()));
  }
  if (request.action() == etcdserverpb::DowngradeRequest::VALIDATE) {
    CO_RETURN_IF_ERROR(co_await parts_.context.ReadIndex(call, Need::kRoot));
    const bool begun = !parts_.store.maintenance()->downgrade_target().empty();
    if (begun) co_return ToStatus(Error::kDowngradeInProcess);
  } else {
    request.set_version(target);
    const auto applied = co_await parts_.context.Propose<etcdserverpb::DowngradeResponse>(
        call, EncodeCommand(kvd::internal::DOWNGRADE, request.SerializeAsString()));
    CO_RETURN_IF_ERROR(applied.status());
  }
  etcdserverpb::DowngradeResponse response;
  parts_.context.FillCurrentHeader(response.mutable_header());
  response.set_version(std::string(kApiMinorVersion));
  co_return response;
}

}  // namespace kv::api
