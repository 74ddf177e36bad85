#include "server/kv/state_metadata.h"

#include <optional>
#include <string>
#include <utility>

#include "base/status.h"
#include "storage/disk/files.h"

namespace kv {

absl::StatusOr<StateMetadata> StateMetadata::Read(const View& view, uint32_t max_cluster_version) {
  StateMetadata metadata;
  ASSIGN_OR_RETURN(const std::optional<std::string> members, view.GetMetadata(kMembersRow));
  std::optional<raft::Members> decoded;
  if (members) decoded = raft::DecodeMembers(*members);
  ASSIGN_OR_RETURN(const std::optional<std::string> maintenance_row,
                   view.GetMetadata(kMaintenanceRow));
  auto maintenance = std::make_shared<MaintenanceState>();
  if (!decoded || !maintenance->ParseFromString(maintenance_row.value_or(""))) {
    return CorruptStateError("has a missing or malformed member list or maintenance state");
  }
  metadata.members = *std::move(decoded);
  metadata.maintenance = std::move(maintenance);
  ASSIGN_OR_RETURN(const std::optional<std::string> version, view.GetMetadata(kClusterVersionRow));
  if (version) metadata.cluster_version = ByteReader(*version).U32();
  RETURN_IF_ERROR(CheckCanApply("the state", metadata.cluster_version, max_cluster_version));
  ASSIGN_OR_RETURN(metadata.lineage, Lineage::Read(view));
  ASSIGN_OR_RETURN(Users users, UsersOf(view));
  ASSIGN_OR_RETURN(const std::optional<std::string> tokens_row, view.GetMetadata(kTokensRow));
  std::optional<TokenExpiries> token_expiries = DecodeTokenExpiries(tokens_row.value_or(""));
  if (!token_expiries) return CorruptStateError("has malformed token expiry times");
  metadata.users = std::make_shared<Users>(std::move(users));
  metadata.token_expiries = std::make_shared<TokenExpiries>(*std::move(token_expiries));
  return metadata;
}

}  // namespace kv
