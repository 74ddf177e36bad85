// Compares a cluster with the checklist in docs/operate/production.md.
#pragma once

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/admin.pb.h"

namespace kv::kvctl {

struct Advice {
  std::string topic;  // The name of a row of the checklist, or "unknown" if facts are missing.
  std::string text;   // The finding and the next step.
};

std::vector<Advice> ProductionAdvice(const etcdserverpb::MemberListResponse& list,
                                     const absl::StatusOr<kvd::v1::ClusterStatusResponse>& cluster);

}  // namespace kv::kvctl
