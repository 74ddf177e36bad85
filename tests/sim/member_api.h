// The API of a simulated member: the production ServiceContext and the services that the runs call.
// They run on the member's own loops.
#pragma once

#include <memory>

#include "server/node/node.h"
#include "server/runtime/runtime.h"
#include "server/services/cluster_service.h"
#include "server/services/context.h"

namespace kv::sim {

// Two, so that a limit that is wrong by one is still noticed.
inline constexpr size_t kLearnersMax = 2;

class MemberApi {
 public:
  // `runtime` and `node` must outlive it. The node may end first if no more requests are sent.
  MemberApi(Runtime* runtime, Node* node, absl::Duration election_timeout,
            std::function<std::optional<DiskSpace>()> measure_disk);
  ~MemberApi();
  MemberApi(const MemberApi&) = delete;
  MemberApi& operator=(const MemberApi&) = delete;

  api::ServiceContext& context() { return context_; }
  api::ClusterService& members() { return members_; }

 private:
  void Beat();

  const std::unique_ptr<Executor> readers_;
  api::ServiceContext context_;
  api::ClusterService members_{&context_};
};

}  // namespace kv::sim
