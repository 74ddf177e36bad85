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
// The members whose snapshots this state was copied from (StateHash::sources). Not replicated.
inline constexpr std::string_view kSourcesRow = "sources";

// Copies share the pointed-to objects, so replace those objects instead of modifying them.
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
