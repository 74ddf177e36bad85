// Probation protects against members that have lost their disks and are configured with only each
// other, like the first member of a kubeadm cluster, or the first three of a cluster that has since
// grown. Such members bootstrap a new, empty cluster, and only their former peers can tell that
// this is a mistake.
//
// Each initial member of an empty cluster is therefore on probation until it has run for a minute
// without a restart. If a member of another cluster connects during that time, this member calls it
// back. If the caller's member list has this member's name or address, this member records the
// claim in its identity and exits, and DecideStart rejects the directory until an operator steps
// in. A cluster can't be stopped this way once an operator has added or removed a member.
//
// It runs on the node's loop.
#pragma once

#include <utility>
#include <vector>

#include "server/member/cluster/force.h"
#include "server/member/cluster/node_status.h"
#include "server/member/data_directory.h"

namespace kv {

class Probation {
 public:
  // Ignores calls from a cluster that `force` overrides (OverridesClaim).
  Probation(NodeContext& context, DataDirectory& disk, const KvStateMachine& machine,
            cluster::ForceOptions force)
      : context_(context), disk_(disk), machine_(machine), force_(std::move(force)) {}

  void Start();  // Call it once, when the replica starts.
  // Whether clients must still wait, to give former peers time to connect.
  bool DelaysClients() const;
  // Call it when a member of another cluster has tried to connect to this one as its peer.
  void OnForeignCall(const LocalIdentity& caller);

 private:
  bool IsActive() const;
  void OnCallerStatus(const std::vector<cluster::PeerStatus>& seen);
  void End();

  NodeContext& context_;
  DataDirectory& disk_;
  const KvStateMachine& machine_;
  const cluster::ForceOptions force_;
  absl::Duration started_;
  int open_checks_ = 0;  // The number of status requests in flight from OnForeignCall.
};

}  // namespace kv
