#include "server/cluster/join.h"

#include <optional>
#include <utility>

#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"

namespace kv::cluster {
namespace {

namespace pb = kvd::internal;

// Fails unless the granted id is among the members in the response.
absl::StatusOr<JoinAnswer> ReadGrant(const pb::JoinResponse& message) {
  std::optional<raft::Members> members = raft::DecodeMembers(message.members());
  if (!members || message.cluster_id() == 0 || !members->IsMember(message.member_id())) {
    return absl::InvalidArgumentError("an answer to a join that contradicts itself");
  }
  return JoinAnswer{.kind = JoinAnswer::Kind::kGranted,
                    .reason = {},
                    .cluster_id = message.cluster_id(),
                    .member_id = message.member_id(),
                    .members = *std::move(members)};
}

}  // namespace

std::string Encode(const JoinRequest& request) {
  pb::JoinRequest message;
  message.set_protocol_min(request.protocol_min);
  message.set_protocol_max(request.protocol_max);
  message.set_name(request.name);
  message.set_node_uuid(request.node_uuid);
  message.mutable_peer_urls()->Assign(request.peer_urls.begin(), request.peer_urls.end());
  message.mutable_client_urls()->Assign(request.client_urls.begin(), request.client_urls.end());
  message.set_added(request.added);
  message.set_version(request.version);
  message.set_machine_version(request.machine_version);
  message.set_oldest_machine_version(request.oldest_machine_version);
  message.set_token_hash(request.token_hash);
  message.set_max_voters(static_cast<uint32_t>(request.limit.max_voters));
  message.set_standby_learners(request.limit.standbys);
  return message.SerializeAsString();
}

absl::StatusOr<JoinRequest> DecodeJoinRequest(std::string_view bytes) {
  pb::JoinRequest message;
  if (!ParseFromPeer(bytes, message))
    return absl::InvalidArgumentError("a join that cannot be read");
  const absl::Status protocol = CheckProtocol(message.protocol_min(), message.protocol_max());
  if (!protocol.ok()) return InvalidArgument("a join whose sender {}", Message(protocol));
  if (message.name().empty() || message.node_uuid().empty() || message.peer_urls().empty()) {
    return absl::InvalidArgumentError("a join without a name, a disk or an address");
  }
  return JoinRequest{.name = message.name(),
                     .node_uuid = message.node_uuid(),
                     .peer_urls = {message.peer_urls().begin(), message.peer_urls().end()},
                     .client_urls = {message.client_urls().begin(), message.client_urls().end()},
                     .version = message.version(),
                     .machine_version = message.machine_version(),
                     .oldest_machine_version = message.oldest_machine_version(),
                     .protocol_min = message.protocol_min(),
                     .protocol_max = message.protocol_max(),
                     .token_hash = message.token_hash(),
                     .added = message.added(),
                     .limit = {message.max_voters(), message.standby_learners()}};
}

std::string Encode(const JoinAnswer& answer) {
  pb::JoinResponse message;
  message.set_kind(pb::JoinResponse::RETRY);
  if (answer.kind == JoinAnswer::Kind::kGranted) message.set_kind(pb::JoinResponse::GRANTED);
  if (answer.kind == JoinAnswer::Kind::kRefused) message.set_kind(pb::JoinResponse::REFUSED);
  message.set_reason(answer.reason);
  message.set_cluster_id(answer.cluster_id);
  message.set_member_id(answer.member_id);
  message.set_members(raft::Encode(answer.members));
  return message.SerializeAsString();
}

absl::StatusOr<JoinAnswer> DecodeJoinAnswer(std::string_view bytes) {
  pb::JoinResponse message;
  if (!ParseFromPeer(bytes, message))
    return absl::InvalidArgumentError("an answer to a join that cannot be read");
  switch (message.kind()) {
    case pb::JoinResponse::GRANTED:
      return ReadGrant(message);
    case pb::JoinResponse::REFUSED:
      return JoinAnswer{.kind = JoinAnswer::Kind::kRefused, .reason = message.reason()};
    case pb::JoinResponse::RETRY:
      return JoinAnswer{.kind = JoinAnswer::Kind::kRetry, .reason = message.reason()};
    default:
      return absl::InvalidArgumentError("an answer to a join of an unknown kind");
  }
}

}  // namespace kv::cluster
