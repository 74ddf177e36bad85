#include "server/cluster/hello.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <utility>

#include "base/sha256.h"
#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "storage/disk/files.h"

namespace kv::cluster {
namespace {

namespace pb = ::kvd::internal;

void SetStrings(const std::vector<std::string>& from,
                google::protobuf::RepeatedPtrField<std::string>* to) {
  to->Assign(from.begin(), from.end());
}

std::vector<std::string> GetStrings(const google::protobuf::RepeatedPtrField<std::string>& from) {
  return {from.begin(), from.end()};
}

void SetRecord(const FoundingRecord& from, pb::FoundingRecord* to) {
  to->set_cluster_id(from.cluster_id);
  to->set_attempt(from.attempt);
  to->set_token_hash(from.token_hash);
  for (const Founder& founder : from.founders) {
    pb::Founder* added = to->add_founders();
    added->set_name(founder.name);
    added->set_node_uuid(founder.node_uuid);
    added->set_member_id(founder.member_id);
    SetStrings(founder.peer_urls, added->mutable_peer_urls());
    SetStrings(founder.client_urls, added->mutable_client_urls());
    added->set_backup(founder.backup);
    added->set_learner(founder.learner);
    added->set_machine_version(founder.machine_version);
  }
}

FoundingRecord GetRecord(const pb::FoundingRecord& from) {
  FoundingRecord record;
  record.cluster_id = from.cluster_id();
  record.attempt = from.attempt();
  record.token_hash = from.token_hash();
  for (const pb::Founder& founder : from.founders()) {
    record.founders.push_back({.name = founder.name(),
                               .node_uuid = founder.node_uuid(),
                               .member_id = founder.member_id(),
                               .peer_urls = GetStrings(founder.peer_urls()),
                               .client_urls = GetStrings(founder.client_urls()),
                               .backup = founder.backup(),
                               .learner = founder.learner(),
                               .machine_version = founder.machine_version()});
  }
  return record;
}

// The states that other processes can see. kStale is sent as HALTED.
using WireState = std::pair<State, pb::NodeState>;
constexpr std::array<WireState, 5> kWireStates = {{{State::kBlank, pb::BLANK},
                                                   {State::kPromised, pb::PROMISED},
                                                   {State::kMember, pb::MEMBER},
                                                   {State::kRemoved, pb::REMOVED},
                                                   {State::kHalted, pb::HALTED}}};

void SetHolding(const Holding& from, pb::Holding* to) {
  to->set_term(from.term);
  to->mutable_last()->set_index(from.last.index);
  to->mutable_last()->set_term(from.last.term);
  to->set_commit(from.commit);
  to->set_revision(from.revision);
  to->set_members(raft::Encode(from.members));
  to->set_time_ms(from.time_ms);
  to->set_stale(from.stale);
  to->set_state_damaged(from.state_damaged);
  to->set_log_damaged(from.log_damaged);
  to->set_only_bad_values(from.only_bad_values);
}

// Returns nothing if this build cannot decode the members.
std::optional<Holding> GetHolding(const pb::Holding& from) {
  std::optional<raft::Members> members = raft::DecodeMembers(from.members());
  if (!members) return std::nullopt;
  return Holding{.term = from.term(),
                 .last = {.index = from.last().index(), .term = from.last().term()},
                 .commit = from.commit(),
                 .revision = from.revision(),
                 .members = *std::move(members),
                 .time_ms = from.time_ms(),
                 .stale = from.stale(),
                 .state_damaged = from.state_damaged(),
                 .log_damaged = from.log_damaged(),
                 .only_bad_values = from.only_bad_values()};
}

void SetAncestors(const std::vector<Ancestor>& from, pb::Ancestors* to) {
  for (const Ancestor& ancestor : from) {
    pb::Ancestors::Cluster* added = to->add_clusters();
    added->set_cluster_id(ancestor.cluster_id);
    added->mutable_kept()->set_index(ancestor.kept.index);
    added->mutable_kept()->set_term(ancestor.kept.term);
    added->set_members(raft::Encode(ancestor.members));
  }
}

std::vector<Ancestor> GetAncestors(const pb::Ancestors& from) {
  std::vector<Ancestor> ancestors;
  for (const pb::Ancestors::Cluster& each : from.clusters()) {
    ancestors.push_back({.cluster_id = each.cluster_id(),
                         .kept = {.index = each.kept().index(), .term = each.kept().term()},
                         .members = raft::DecodeMembers(each.members()).value_or(raft::Members())});
  }
  return ancestors;
}

void SetNodeStatus(const NodeStatus& from, pb::NodeStatus* to) {
  to->set_name(from.name);
  to->set_node_uuid(from.node_uuid);
  const auto* state = std::ranges::find(kWireStates, from.state, &WireState::first);
  to->set_state(state == kWireStates.end() ? pb::HALTED : state->second);
  to->set_cluster_id(from.cluster_id);
  to->set_member_id(from.member_id);
  to->set_boot_epoch(from.boot_epoch);
  if (from.record) SetRecord(*from.record, to->mutable_promise());
  to->set_token_hash(from.token_hash);
  to->set_config_hash(from.config_hash);
  to->set_version(from.version);
  to->set_protocol_min(from.protocol_min);
  to->set_protocol_max(from.protocol_max);
  SetStrings(from.peer_urls, to->mutable_peer_urls());
  SetStrings(from.client_urls, to->mutable_client_urls());
  to->set_leader_id(from.leader);
  if (from.holds) SetHolding(*from.holds, to->mutable_holds());
  to->set_backup(from.backup);
  to->set_list(from.list);
  to->set_unreadable(from.unreadable);
  to->set_stuck(from.stuck);
  to->set_next_order(from.next_order);
  to->set_machine_version(from.machine_version);
  to->set_superseded_by(from.superseded_by);
  SetAncestors(from.ancestors, to->mutable_ancestors());
}

std::optional<NodeStatus> GetNodeStatus(const pb::NodeStatus& from) {
  const auto* state = std::ranges::find(kWireStates, from.state(), &WireState::second);
  if (state == kWireStates.end()) return std::nullopt;
  NodeStatus node_status;
  node_status.name = from.name();
  node_status.node_uuid = from.node_uuid();
  node_status.state = state->first;
  node_status.cluster_id = from.cluster_id();
  node_status.member_id = from.member_id();
  node_status.boot_epoch = from.boot_epoch();
  if (from.has_promise()) {
    if (from.promise().founders().empty()) return std::nullopt;
    node_status.record = GetRecord(from.promise());
  }
  node_status.token_hash = from.token_hash();
  node_status.config_hash = from.config_hash();
  node_status.version = from.version();
  node_status.protocol_min = from.protocol_min();
  node_status.protocol_max = from.protocol_max();
  node_status.peer_urls = GetStrings(from.peer_urls());
  node_status.client_urls = GetStrings(from.client_urls());
  node_status.leader = from.leader_id();
  if (from.has_holds()) node_status.holds = GetHolding(from.holds());
  node_status.backup = from.backup();
  node_status.list = from.list();
  node_status.unreadable = from.unreadable();
  node_status.stuck = from.stuck();
  node_status.next_order = from.next_order();
  node_status.machine_version = from.machine_version();
  node_status.superseded_by = from.superseded_by();
  node_status.ancestors = GetAncestors(from.ancestors());
  return node_status;
}

absl::Status Malformed(std::string_view what) { return InvalidArgument("malformed {}", what); }

std::string Text(const std::vector<ListedMember>& list) {
  std::string text;
  for (const ListedMember& listed : list) {
    PutBytes(text, listed.name);
    PutU32(text, static_cast<uint32_t>(listed.peer_urls.size()));
    for (const std::string& url : listed.peer_urls) PutBytes(text, url);
  }
  return text;
}

}  // namespace

std::string EncodeHello(const Hello& hello) {
  pb::HelloRequest request;
  SetNodeStatus(hello.from, request.mutable_self());
  request.set_to_name(hello.to_name);
  return request.SerializeAsString();
}

absl::StatusOr<Hello> DecodeHello(std::string_view bytes) {
  pb::HelloRequest request;
  if (!ParseFromPeer(bytes, request)) return Malformed("hello");
  std::optional<NodeStatus> from = GetNodeStatus(request.self());
  if (!from) return Malformed("hello");
  return Hello{.from = *std::move(from), .to_name = request.to_name()};
}

std::string EncodeHelloAnswer(const NodeStatus& node_status) {
  pb::HelloResponse response;
  SetNodeStatus(node_status, response.mutable_self());
  return response.SerializeAsString();
}

absl::StatusOr<NodeStatus> DecodeHelloAnswer(std::string_view bytes) {
  pb::HelloResponse response;
  if (!ParseFromPeer(bytes, response)) return Malformed("answer to hello");
  std::optional<NodeStatus> node_status = GetNodeStatus(response.self());
  if (!node_status) return Malformed("answer to hello");
  return *std::move(node_status);
}

std::string EncodeAncestors(const std::vector<Ancestor>& ancestors) {
  pb::Ancestors message;
  SetAncestors(ancestors, &message);
  return message.SerializeAsString();
}

std::vector<Ancestor> DecodeAncestors(std::string_view bytes) {
  pb::Ancestors message;
  return ParseFromPeer(bytes, message) ? GetAncestors(message) : std::vector<Ancestor>();
}

std::string EncodeRecordRequest(const FoundingRecord& record) {
  pb::FoundingRequest request;
  SetRecord(record, request.mutable_record());
  return request.SerializeAsString();
}

absl::StatusOr<FoundingRecord> DecodeRecordRequest(std::string_view bytes) {
  pb::FoundingRequest request;
  if (!ParseFromPeer(bytes, request) || !request.has_record()) return Malformed("founding record");
  return GetRecord(request.record());
}

std::string EncodeVerdict(const absl::Status& verdict) {
  pb::FoundingResponse response;
  response.set_refusal(std::string(Message(verdict)));
  return response.SerializeAsString();
}

absl::Status DecodeVerdict(std::string_view bytes) {
  pb::FoundingResponse response;
  if (!ParseFromPeer(bytes, response)) return Malformed("answer to prepare");
  if (response.refusal().empty()) return absl::OkStatus();
  return absl::FailedPreconditionError(response.refusal());
}

std::string ListText(const std::vector<ListedMember>& list) {
  std::string text;
  for (const ListedMember& listed : list) {
    for (const std::string& url : listed.peer_urls) {
      const bool bare = url == fmt::format("http://{}:2380", listed.name);
      text += (text.empty() ? "" : ",") + listed.name + (bare ? "" : "=" + url);
    }
  }
  return text;
}

std::string HashToken(std::string_view token) { return Hmac(token, "kvd initial cluster token"); }

std::string HashConfiguration(std::string_view token, const std::vector<ListedMember>& list) {
  return Hmac(token, "kvd founding 1" + Text(list));
}

std::string HashSlots(std::string_view token_hash, const std::vector<ListedMember>& slots,
                      size_t founders) {
  return Hmac(token_hash, fmt::format("kvd survey 1 {}", founders) + Text(slots));
}

}  // namespace kv::cluster
