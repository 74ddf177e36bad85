// Startup steps that handle lost members and outdated disks. Both classes poll the other processes
// once a second until a pure function in server/cluster decides. They call `done` once, unless the
// node stops first.
#pragma once

#include <utility>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "base/log_limit.h"
#include "server/cluster/force.h"
#include "server/cluster/lone_voter.h"
#include "server/node/backup_survey.h"
#include "server/node/data_directory.h"

namespace kv {

// --force-new-cluster: confirms that the other members are lost and that no newer data exists, and
// then makes this disk the only founder of a new cluster with the same keys
// (server/cluster/force.h).
class ForcedRecovery {
 public:
  // After OK, the disk has a new identity, unless the cluster was given up before.
  using Done = absl::AnyInvocable<void(absl::Status) &&>;
  ForcedRecovery(NodeContext& context, DataDirectory& disk, cluster::NodeStatus self, Done done)
      : context_(context), disk_(disk), self_(std::move(self)), done_(std::move(done)) {}
  void Start();

 private:
  absl::Status ReadOwnLog();
  void Survey();
  void Decide();
  void ReadBackups();
  absl::StatusOr<RestoreOptions> SnapshotOwnData();
  absl::Status CreateCluster();

  NodeContext& context_;
  DataDirectory& disk_;
  const cluster::NodeStatus self_;
  Done done_;
  cluster::ForceFacts facts_;
  BackupSurvey backups_{context_};
  Revision highest_in_backups_ = 0;
  int surveys_ = 0;  // The number of surveys that have found the cluster lost.
};

// Under discovery: confirms that the disk of a cluster's only voter is no old copy
// (server/cluster/lone_voter.h). If it is one, the process ends and `done` is not called.
class SoleVoterCheck {
 public:
  using Done = absl::AnyInvocable<void(cluster::Unconfirmed) &&>;
  SoleVoterCheck(NodeContext& context, DataDirectory& disk, cluster::NodeStatus self,
                 cluster::LoneVoter voter, Done done)
      : context_(context),
        disk_(disk),
        self_(std::move(self)),
        voter_(std::move(voter)),
        done_(std::move(done)) {}
  void Start();

 private:
  void Survey(const cluster::Others& others);
  void Decide(const cluster::Others& others, const std::vector<cluster::PeerStatus>& seen);

  NodeContext& context_;
  DataDirectory& disk_;
  const cluster::NodeStatus self_;
  const cluster::LoneVoter voter_;
  Done done_;
  const absl::Duration begun_ = context_.runtime.Uptime();
  LogLimit log_limit_;
};

}  // namespace kv
