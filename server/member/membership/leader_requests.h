// LeaderRequests serves the RPCs in server/member/cluster/join.h, with which processes join, leave
// and ask for the restart lock. Every member has one. A follower only answers whether a member was
// removed, and forwards the other requests to the leader.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "base/log_limit.h"
#include "proto/internal/peer.pb.h"
#include "server/member/cluster/join_policy.h"
#include "server/member/membership/leadership.h"
#include "server/member/peer_watch.h"
#include "server/replica/serve_on_loop.h"

namespace kv {

class LeaderRequests {
 public:
  // `self` is sent with each Hello. `options` must outlive this object.
  LeaderRequests(NodeContext& context, const MembershipOptions& options, Replica& replica,
                 KvStateMachine& machine, Leadership& leadership, cluster::NodeStatus self)
      : context_(context),
        options_(options),
        replica_(replica),
        machine_(machine),
        leadership_(leadership),
        self_(std::move(self)) {}

  // Starts serving. Join requests are accepted only once `is_formed` returns true.
  void Start(std::function<bool()> is_formed);
  // Sends an RPC to the leader, which may be this member.
  void Ask(const char* method, std::string request, absl::Duration timeout, PeerCompletion caller);

 private:
  using MemberRequest = kvd::internal::MemberRequest;

  void Serve(std::string_view method, const std::string& bytes, absl::Duration timeout,
             PeerCompletion caller);
  // Returns a JoinAnswer if no operator has added the process, and this member's peer port is
  // weaker than its client port.
  std::optional<std::string> RefuseAtWeakPort(const cluster::JoinRequest& request);
  Task<std::string> OnJoin(std::string bytes, absl::Duration timeout);  // Yields a JoinAnswer.
  // These two yield a MemberResponse.
  Task<std::string> OnLeave(MemberRequest request, absl::Duration timeout);
  Task<std::string> OnRestartLockRequest(MemberRequest request, absl::Duration timeout);

  NodeContext& context_;
  const MembershipOptions& options_;
  Replica& replica_;
  KvStateMachine& machine_;
  Leadership& leadership_;
  const cluster::NodeStatus self_;
  std::function<bool()> is_formed_;
  LogLimit rejection_log_limit_;
};

}  // namespace kv
