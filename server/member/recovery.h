// Startup steps that handle lost members and outdated disks. Both poll the other processes once a
// second until a pure function in server/member/cluster decides. They run on the node's loop, and
// end with CANCELLED or not at all if the node stops first.
#pragma once

#include "server/member/cluster/force.h"
#include "server/member/cluster/lone_voter.h"
#include "server/member/data_directory.h"
#include "server/member/restore_sources.h"

namespace kv {

// --force-new-cluster: confirms that the other members are lost and that no newer data exists, and
// then makes this disk the only founder of a new cluster with the same keys
// (server/member/cluster/force.h). After OK, the disk has a new identity, unless the cluster was
// given up before.
Task<> ForceNewCluster(NodeContext& context, DataDirectory& disk, BackupSurvey& backups,
                       cluster::ForceOptions force, cluster::NodeStatus self);

// Under discovery: confirms that the disk of a cluster's only voter is no old copy
// (server/member/cluster/lone_voter.h). If it is one, this ends the process and returns an error.
Task<cluster::Unconfirmed> CheckSoleVoter(NodeContext& context, DataDirectory& disk,
                                          cluster::NodeStatus self, cluster::LoneVoter voter);

}  // namespace kv
