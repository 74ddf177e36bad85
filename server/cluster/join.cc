#include "server/cluster/join.h"

#include <fmt/format.h>

#include <utility>

#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"

namespace kv::cluster {
namespace {

namespace pb = kvd::internal;

absl::Status InvalidMessage(std::string_view what) {
  return MakeStatus(absl::StatusCode::kInvalidArgument, "{}", what);
}

// The fields that joins and claims share.
template <typename Message>
Message ToMessage(const JoinRequest& request) {
  Message message;
  message.set_protocol_min(request.protocol_min);
  message.set_protocol_max(request.protocol_max);
  message.set_name(request.name);
  message.set_node_uuid(request.node_uuid);
  message.mutable_peer_urls()->Assign(request.peer_urls.begin(), request.peer_urls.end());
  message.mutable_client_urls()->Assign(request.client_urls.begin(), request.client_urls.end());
  return message;
}

template <typename Message>
absl::StatusOr<JoinRequest> FromMessage(std::string_view what, const Message& message) {
  const std::string fault = ProtocolFault(message.protocol_min(), message.protocol_max());
  if (!fault.empty()) return InvalidMessage(fmt::format("{} whose sender {}", what, fault));
  if (message.node_uuid().empty()) return InvalidMessage(fmt::format("{} without a disk", what));
  JoinRequest request;
  request.name = message.name();
  request.node_uuid = message.node_uuid();
  request.peer_urls = {message.peer_urls().begin(), message.peer_urls().end()};
  request.client_urls = {message.client_urls().begin(), message.client_urls().end()};
  request.protocol_min = message.protocol_min();
  request.protocol_max = message.protocol_max();
  return request;
}

// The members that admitted the disk: it must be one of them.
template <typename Message>
absl::StatusOr<JoinAnswer> ReadGrant(std::string_view what, const Message& message) {
  std::optional<raft::Members> members = raft::DecodeMembers(message.members());
  if (!members || message.cluster_id() == 0 || !members->IsMember(message.member_id())) {
    return InvalidMessage(fmt::format("an answer to {} that contradicts itself", what));
  }
  return JoinAnswer{.kind = JoinAnswer::Kind::kGranted,
                    .reason = {},
                    .cluster_id = message.cluster_id(),
                    .member_id = message.member_id(),
                    .members = *std::move(members)};
}

pb::JoinResponse::Kind ToWire(JoinAnswer::Kind kind) {
  switch (kind) {
    case JoinAnswer::Kind::kGranted:
      return pb::JoinResponse::GRANTED;
    case JoinAnswer::Kind::kRefused:
      return pb::JoinResponse::REFUSED;
    case JoinAnswer::Kind::kRetry:
      return pb::JoinResponse::RETRY;
  }
  return pb::JoinResponse::UNSPECIFIED;
}

}  // namespace

std::string Encode(const JoinRequest& request) {
  auto message = ToMessage<pb::JoinRequest>(request);
  if (request.slot) message.set_slot(*request.slot);
  message.set_version(request.version);
  message.set_machine_version(request.machine_version);
  message.set_token_hash(request.token_hash);
  return message.SerializeAsString();
}

absl::StatusOr<JoinRequest> DecodeJoinRequest(std::string_view bytes) {
  pb::JoinRequest message;
  if (!ParseFromPeer(bytes, message)) return InvalidMessage("a join that cannot be read");
  ASSIGN_OR_RETURN(JoinRequest request, FromMessage("a join", message));
  if (request.name.empty() || request.peer_urls.empty()) {
    return InvalidMessage("a join without a name or an address");
  }
  if (message.has_slot()) request.slot = message.slot();
  request.version = message.version();
  request.machine_version = message.machine_version();
  request.token_hash = message.token_hash();
  return request;
}

std::string Encode(const JoinAnswer& answer) {
  pb::JoinResponse message;
  message.set_kind(ToWire(answer.kind));
  message.set_reason(answer.reason);
  message.set_cluster_id(answer.cluster_id);
  message.set_member_id(answer.member_id);
  message.set_members(raft::Encode(answer.members));
  return message.SerializeAsString();
}

absl::StatusOr<JoinAnswer> DecodeJoinAnswer(std::string_view bytes) {
  pb::JoinResponse message;
  if (!ParseFromPeer(bytes, message))
    return InvalidMessage("an answer to a join that cannot be read");
  switch (message.kind()) {
    case pb::JoinResponse::GRANTED:
      return ReadGrant("a join", message);
    case pb::JoinResponse::REFUSED:
      return JoinAnswer{.kind = JoinAnswer::Kind::kRefused, .reason = message.reason()};
    case pb::JoinResponse::RETRY:
      return JoinAnswer{.kind = JoinAnswer::Kind::kRetry, .reason = message.reason()};
    default:
      return InvalidMessage("an answer to a join of an unknown kind");
  }
}

std::string EncodeClaim(const JoinRequest& request) {
  return ToMessage<pb::ClaimRequest>(request).SerializeAsString();
}

absl::StatusOr<JoinRequest> DecodeClaim(std::string_view bytes) {
  pb::ClaimRequest message;
  if (!ParseFromPeer(bytes, message)) return InvalidMessage("a claim that cannot be read");
  return FromMessage("a claim", message);
}

std::string EncodeClaimAnswer(const JoinAnswer& answer) {
  pb::ClaimResponse message;
  message.set_refusal(answer.reason);
  message.set_cluster_id(answer.cluster_id);
  message.set_member_id(answer.member_id);
  message.set_members(raft::Encode(answer.members));
  return message.SerializeAsString();
}

absl::StatusOr<JoinAnswer> DecodeClaimAnswer(std::string_view bytes) {
  pb::ClaimResponse message;
  if (!ParseFromPeer(bytes, message))
    return InvalidMessage("an answer to a claim that cannot be read");
  if (message.refusal().empty()) return ReadGrant("a claim", message);
  return JoinAnswer{.kind = JoinAnswer::Kind::kRefused, .reason = message.refusal()};
}

}  // namespace kv::cluster
