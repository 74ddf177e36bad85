// Startup steps for disaster recovery and for detecting an outdated data directory. Both poll the
// peers once a second until a pure function in server/member/cluster reaches a decision. They run
// on the node's loop; if the node stops first, they return CANCELLED or never complete.
#pragma once

#include "server/member/cluster/force.h"
#include "server/member/cluster/lone_voter.h"
#include "server/member/data_directory.h"
#include "server/member/restore_sources.h"

namespace kv {

// Implements --force-new-cluster (server/member/cluster/force.h). Confirms that the other members
// are lost and that no newer data exists, then creates a single-member cluster from this member's
// keys. On success the directory has a new identity, unless the cluster was already superseded.
Task<> ForceNewCluster(NodeContext& context, DataDirectory& disk, BackupSurvey& backups,
                       cluster::ForceOptions force, cluster::NodeStatus self);

// With discovery, verifies that a sole voter's data directory is not an old copy
// (server/member/cluster/lone_voter.h). If it is, terminates the process and returns an error.
Task<cluster::Unconfirmed> CheckSoleVoter(NodeContext& context, DataDirectory& disk,
                                          cluster::NodeStatus self, cluster::LoneVoter voter);

}  // namespace kv
