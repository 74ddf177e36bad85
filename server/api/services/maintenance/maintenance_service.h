// Implements etcdserverpb.Maintenance: status, alarms, hashes, snapshots and leadership transfer.
#pragma once

#include "proto/etcd/rpc.pb.h"
#include "server/api/limits/read_scheduler.h"
#include "server/api/limits/space_guard.h"
#include "server/api/rpc/call.h"
#include "server/api/services/common/context.h"
#include "server/api/services/maintenance/snapshot_streams.h"

namespace kv::api {

class MaintenanceService {
 public:
  struct Parts : CommonParts {
    KvBackend& backend;
    ReadScheduler& reads;
    SpaceGuard& space;
  };
  explicit MaintenanceService(const Parts& parts);
  void Stop() { snapshot_streams_.Stop(); }  // Ends all Snapshot streams.
  // Returns a warning if the disk will soon be too full for a Snapshot call, and otherwise "".
  std::string SnapshotWarning() const;

  void Status(const Call& call, etcdserverpb::StatusRequest request,
              Done<etcdserverpb::StatusResponse> done);
  Task<Encoded<etcdserverpb::AlarmResponse>> Alarm(const Call& call,
                                                   Received<etcdserverpb::AlarmRequest> request);
  Task<etcdserverpb::HashKVResponse> HashKv(const Call& call, etcdserverpb::HashKVRequest request);
  // Returns the HashKv of the current revision. etcd hashes its whole database instead, but kvd's
  // files differ even between members that hold the same keys.
  Task<etcdserverpb::HashResponse> Hash(const Call& call, etcdserverpb::HashRequest request);
  // Does nothing, because the store reclaims space automatically. Rewriting all files, as Erase
  // does (eraser.h), would take much longer than the timeout of `etcdctl defrag`.
  void Defragment(const Call& call, etcdserverpb::DefragmentRequest request,
                  Done<etcdserverpb::DefragmentResponse> done);
  // Streams a snapshot file of this member's state, even on a learner or without a leader. It has
  // the format of Options::snapshot_format, with etcd's framing and final checksum.
  void Snapshot(const Call& call, etcdserverpb::SnapshotRequest request,
                Writer<etcdserverpb::SnapshotResponse>* writer);
  // Transfers leadership and responds once the target is the leader. Also works on a follower.
  Task<etcdserverpb::MoveLeaderResponse> MoveLeader(const Call& call,
                                                    etcdserverpb::MoveLeaderRequest request);
  // Checks and records a downgrade as etcd does. It has no other effect in kvd.
  Task<etcdserverpb::DowngradeResponse> Downgrade(const Call& call,
                                                  etcdserverpb::DowngradeRequest request);

 private:
  const Parts parts_;
  SnapshotStreams snapshot_streams_;
};

}  // namespace kv::api
