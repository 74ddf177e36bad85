// RemovalCheck asks the other members whether this member was removed while it was down, and then
// ends the process. A learner cannot find out otherwise, because it never requests votes. It asks
// even if there is a leader, because the whole cluster may have been replaced
// (server/member/cluster/force.h).
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <utility>

#include "proto/internal/peer.pb.h"
#include "server/member/context.h"
#include "server/member/data_directory.h"

namespace kv {

class RemovalCheck {
 public:
  // `request` identifies this process.
  RemovalCheck(NodeContext& context, DataDirectory& disk, Replica& replica, KvStateMachine& machine,
               kvd::internal::MemberRequest request)
      : context_(context),
        disk_(disk),
        replica_(replica),
        machine_(machine),
        request_(std::move(request)) {}

  // Asks every other member. Whenever an answer shows that another cluster has replaced this one,
  // `superseded` gets that cluster's ID.
  void Start(std::function<void(uint64_t)> superseded);
  // Asks the next member, round-robin, if it is time to. Call it about once a second.
  void Tick(const ReplicaStatus& status);

  bool removed() const { return removed_; }  // Whether a peer has reported the removal.

 private:
  Task<> Ask(MemberId other);

  NodeContext& context_;
  DataDirectory& disk_;
  Replica& replica_;
  KvStateMachine& machine_;
  const kvd::internal::MemberRequest request_;
  std::function<void(uint64_t)> on_superseded_;
  bool removed_ = false;
  size_t checks_ = 0;  // Selects the next peer.
  absl::Duration last_check_at_;
};

}  // namespace kv
