// StaleDiskCheck detects that a running sole voter was started from an old copy of its data
// directory (server/member/cluster/lone_voter.h), and then ends the process. The evidence comes
// from the members that the voter polls, and from learners that introduce themselves to it.
#pragma once

#include <string>

#include "base/log_limit.h"
#include "server/member/cluster/lone_voter.h"
#include "server/member/data_directory.h"
#include "server/member/peer_watch.h"

namespace kv {

class StaleDiskCheck {
 public:
  StaleDiskCheck(NodeContext& context, DataDirectory& disk, Replica& replica)
      : context_(context), disk_(disk), replica_(replica) {}

  // Polls the members that were unreachable when this sole voter started, and resumes replication
  // to each one that responds. Does nothing without discovery.
  void Start(cluster::Unconfirmed unconfirmed);
  // The learner's side. Call it about once a second.
  void Tick(const ReplicaStatus& status);

 private:
  Task<> PollUnconfirmed();
  Task<> CheckCaller(std::string request);
  void JudgeCaller(const PeerStatuses& seen);
  std::string FindEvidence(const PeerStatuses& seen);

  NodeContext& context_;
  DataDirectory& disk_;
  Replica& replica_;
  cluster::Unconfirmed unconfirmed_;
  int caller_checks_ = 0;  // The number of CheckCaller's requests in flight.
  LogLimit quarantine_log_limit_;
};

}  // namespace kv
