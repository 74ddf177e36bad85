// RecordPublisher keeps this member's record in the cluster's configuration up to date: its name,
// URLs and voter limit. It also follows the addresses in the other members' records.
#pragma once

#include "server/member/context.h"
#include "server/member/data_directory.h"
#include "server/replica/forward.h"

namespace kv {

class RecordPublisher {
 public:
  RecordPublisher(NodeContext& context, DataDirectory& disk, Replica& replica, VoterLimit limit)
      : context_(context), disk_(disk), replica_(replica), limit_(limit) {}

  // Call these two periodically, because each call retries what an earlier one failed to do.

  // Proposes an update of this member's record if its name, URLs or voter limit have changed.
  void Publish(const raft::CoreStatus& core);
  // After a move, this member stops dialing its peers' former addresses
  // (server/member/relocation.h). This function unblocks such an address when the cluster newly
  // assigns it to a member.
  void ReuseAddresses(const raft::Members& members);

  bool publishing() const { return publishing_; }  // Whether an update is outstanding.

 private:
  Task<> Propose(raft::MemberChange change);

  NodeContext& context_;
  DataDirectory& disk_;
  Replica& replica_;
  const VoterLimit limit_;
  // The member list at the last call of ReuseAddresses.
  raft::Members last_members_ = replica_.Status().core.members;
  bool publishing_ = false;
};

}  // namespace kv
