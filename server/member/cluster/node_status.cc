#include "server/member/cluster/node_status.h"

#include <algorithm>
#include <utility>

#include "proto/internal/parse.h"
#include "proto/internal/protocol.h"
#include "server/replica/forward.h"

namespace kv::cluster {
namespace {

static_assert(ToWire(State::kBlank) == kvd::internal::BLANK &&
              ToWire(State::kStale) == kvd::internal::STALE);

kvd::internal::Position ToMessage(Position position) {
  kvd::internal::Position message;
  message.set_index(position.index);
  message.set_term(position.term);
  return message;
}

}  // namespace

NodeStatus BlankStatus() {
  NodeStatus status;
  status.set_state(kvd::internal::BLANK);
  status.set_protocol_min(kProtocolMin);
  status.set_protocol_max(kProtocolMax);
  *status.mutable_ancestors() = Ancestors();
  return status;
}

LogSummary MakeLogSummary(Term term, Position last, Index commit, const raft::Members& members) {
  LogSummary summary;
  summary.set_term(term);
  *summary.mutable_last() = ToMessage(last);
  summary.set_commit(commit);
  summary.set_members(raft::Encode(members));
  return summary;
}

Ancestor MakeAncestor(uint64_t cluster_id, Position kept, const raft::Members& members) {
  Ancestor ancestor;
  ancestor.set_cluster_id(cluster_id);
  *ancestor.mutable_kept() = ToMessage(kept);
  ancestor.set_members(raft::Encode(members));
  return ancestor;
}

Ancestors DecodeAncestors(std::string_view bytes) {
  Ancestors ancestors;
  return ParseFromPeer(bytes, ancestors) ? ancestors : Ancestors();
}

std::vector<ListedMember> OthersOf(const raft::Members& members, MemberId self) {
  std::vector<ListedMember> others;
  for (const MemberId id : members.All()) {
    if (id == self) continue;
    std::optional<MemberRecord> record = RecordOf(members, id);
    if (!record) continue;
    others.push_back({.name = std::move(record->name), .peer_urls = std::move(record->peer_urls)});
  }
  return others;
}

std::vector<const NodeStatus*> ResponsesWithLog(const std::vector<PeerStatus>& seen) {
  std::vector<const NodeStatus*> disks;
  for (const auto& [who, status] : seen) {
    if (status.ok() && status->has_holds()) disks.push_back(&*status);
  }
  const auto is_given_up = [](const NodeStatus* disk) { return IsGivenUp(*disk); };
  if (!std::ranges::all_of(disks, is_given_up)) std::erase_if(disks, is_given_up);
  return disks;
}

}  // namespace kv::cluster
