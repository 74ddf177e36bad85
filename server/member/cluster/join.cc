#include "server/member/cluster/join.h"

#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/protocol.h"

namespace kv::cluster {

absl::StatusOr<JoinRequest> DecodeJoinRequest(std::string_view bytes) {
  JoinRequest request;
  if (!ParseFromPeer(bytes, request)) return InvalidArgument("malformed join request");
  const absl::Status protocol = CheckProtocol(request.protocol_min(), request.protocol_max());
  if (!protocol.ok())
    return InvalidArgument("the sender of the join request {}", Message(protocol));
  if (request.name().empty() || request.node_uuid().empty() || request.peer_urls().empty())
    return InvalidArgument("the join request lacks a name, UUID or peer URL");
  return request;
}

absl::StatusOr<JoinAnswer> DecodeJoinAnswer(std::string_view bytes) {
  JoinAnswer answer;
  if (!ParseFromPeer(bytes, answer)) return InvalidArgument("malformed join response");
  if (answer.kind() == JoinAnswer::REFUSED || answer.kind() == JoinAnswer::RETRY) return answer;
  if (answer.kind() != JoinAnswer::GRANTED) return InvalidArgument("unknown kind of join response");
  const std::optional<raft::Members> members = raft::DecodeMembers(answer.members());
  if (!members || answer.cluster_id() == 0 || !members->IsMember(answer.member_id()))
    return InvalidArgument("inconsistent join response");
  return answer;
}

std::string RetryJoin(std::string_view reason) {
  JoinAnswer answer;
  answer.set_kind(JoinAnswer::RETRY);
  answer.set_reason(std::string(reason));
  return answer.SerializeAsString();
}

MemberRecord ManagedRecord(const JoinRequest& request) {
  return {.name = request.name(),
          .peer_urls = ToVector(request.peer_urls()),
          .client_urls = ToVector(request.client_urls()),
          .node_uuid = request.node_uuid(),
          .managed = true,
          .limit = {request.max_voters(), request.standby_learners()}};
}

}  // namespace kv::cluster
