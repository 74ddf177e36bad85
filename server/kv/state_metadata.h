// The replicated state other than keys, leases and quotas, and the metadata rows that store it.
#pragma once

#include <cstdint>
#include <memory>
#include <string_view>

#include "absl/status/statusor.h"
#include "server/kv/cluster_version.h"
#include "server/kv/maintenance.h"
#include "server/kv/users.h"
#include "server/raft/members.h"
#include "storage/mvcc/lineage.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

inline constexpr std::string_view kMembersRow = "members";
inline constexpr std::string_view kClusterVersionRow = "cluster_version";
inline constexpr std::string_view kMaintenanceRow = "maintenance";
inline constexpr std::string_view kAncestorsRow = "ancestors";
inline constexpr std::string_view kMismatchRow = "mismatch";
inline constexpr std::string_view kTokensRow = "token-ends";
// This row lists the members whose snapshots this state was copied from (see StateHash::sources).
// Unlike the other rows, it is local to this member.
inline constexpr std::string_view kSourcesRow = "sources";

// Copies of this struct share the objects behind its pointers. To change one of those objects,
// replace it instead of modifying it in place.
struct StateMetadata {
  // Fails if a row is corrupt, or if the cluster version is above `max_cluster_version`.
  static absl::StatusOr<StateMetadata> Read(const View& view, uint32_t max_cluster_version);

  raft::Members members;
  uint32_t cluster_version = kInitialClusterVersion;
  std::shared_ptr<const MaintenanceState> maintenance;
  std::shared_ptr<const Users> users;
  std::shared_ptr<const TokenExpiries> token_expiries;
  Lineage lineage;
};

}  // namespace kv
