#include "server/member/cluster/join.h"

#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/protocol.h"

namespace kv::cluster {

absl::StatusOr<JoinRequest> DecodeJoinRequest(std::string_view bytes) {
  JoinRequest request;
  if (!ParseFromPeer(bytes, request)) return InvalidArgument("a join that cannot be read");
  const absl::Status protocol = CheckProtocol(request.protocol_min(), request.protocol_max());
  if (!protocol.ok()) return InvalidArgument("a join whose sender {}", Message(protocol));
  if (request.name().empty() || request.node_uuid().empty() || request.peer_urls().empty())
    return InvalidArgument("a join without a name, a disk or an address");
  return request;
}

absl::StatusOr<JoinAnswer> DecodeJoinAnswer(std::string_view bytes) {
  JoinAnswer answer;
  if (!ParseFromPeer(bytes, answer))
    return InvalidArgument("an answer to a join that cannot be read");
  if (answer.kind() == JoinAnswer::REFUSED || answer.kind() == JoinAnswer::RETRY) return answer;
  if (answer.kind() != JoinAnswer::GRANTED)
    return InvalidArgument("an answer to a join of an unknown kind");
  const std::optional<raft::Members> members = raft::DecodeMembers(answer.members());
  if (!members || answer.cluster_id() == 0 || !members->IsMember(answer.member_id()))
    return InvalidArgument("an answer to a join that contradicts itself");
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
