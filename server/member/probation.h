// Probation protects against a member that has lost its disk and whose settings list only itself,
// like the first member of a kubeadm cluster. Such a member bootstraps an empty cluster, and only
// its former peers know better.
//
// A member that has bootstrapped an empty cluster alone is on probation until one process has run
// for a minute. If another cluster dials it during that time, and the caller confirms at its own
// address that its member list has this member's name or address, the member records that in its
// identity and exits. DecideStart then refuses the disk until an operator acts. No call can stop a
// cluster that has passed its probation or that has had a second member.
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
  // Calls from `ignored_cluster` don't count, because --force-new-cluster has given it up.
  Probation(NodeContext& context, DataDirectory& disk, const KvMachine& machine,
            uint64_t ignored_cluster)
      : context_(context), disk_(disk), machine_(machine), ignored_cluster_(ignored_cluster) {}

  void Start();  // Call it once, when the replica starts.
  // Whether clients must still wait, so that former peers have the time to call.
  bool DelaysClients() const;
  void OnForeignCall(const LocalIdentity& caller);  // See Network::Handlers::on_foreign_cluster.

 private:
  bool IsActive() const;
  void OnCallerStatus(const std::vector<cluster::PeerStatus>& seen);
  void End();

  NodeContext& context_;
  DataDirectory& disk_;
  const KvMachine& machine_;
  const uint64_t ignored_cluster_;
  absl::Duration started_;
  int open_checks_ = 0;  // The callers that have not answered yet.
};

}  // namespace kv
