// Probation protects against a member that has lost its disk and is configured with only itself,
// like the first member of a kubeadm cluster. Such a member bootstraps a new, empty cluster, and
// only its former peers can tell that this is a mistake.
//
// A new, empty single-member cluster is therefore on probation until it has run for a minute
// without a restart. If a member of another cluster connects during that time, this member calls it
// back. If the caller's member list has this member's name or address, this member records the
// claim in its identity and exits, and DecideStart rejects the directory until an operator steps
// in. A cluster that has passed probation or has had a second member can't be stopped this way.
//
// It runs on the node's loop.
#pragma once

#include <cstdint>
#include <vector>

#include "server/member/cluster/node_status.h"
#include "server/member/data_directory.h"

namespace kv {

class Probation {
 public:
  // Ignores calls from `ignored_cluster`, which --force-new-cluster has abandoned.
  Probation(NodeContext& context, DataDirectory& disk, const KvStateMachine& machine,
            uint64_t ignored_cluster)
      : context_(context), disk_(disk), machine_(machine), ignored_cluster_(ignored_cluster) {}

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
  const uint64_t ignored_cluster_;
  absl::Duration started_;
  int open_checks_ = 0;  // The number of status requests in flight from OnForeignCall.
};

}  // namespace kv
