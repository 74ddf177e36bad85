#include "server/replica/forward.h"

#include <algorithm>
#include <utility>

#include "absl/strings/cord.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "proto/internal/peer.pb.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr absl::Duration kForwardTimeoutMax = absl::Hours(24);

std::optional<ReplicaError> ErrorOf(uint32_t number) {
  if (number > static_cast<uint32_t>(ReplicaError::kUnknown)) return std::nullopt;
  return static_cast<ReplicaError>(number);
}

}  // namespace

const absl::Status& OutcomeUnknown() {
  static const absl::Status status = UnknownError("the outcome is unknown");
  return status;
}

const absl::Status& NotServed() {
  static const absl::Status status = Unavailable("this member cannot serve the request");
  return status;
}

uint64_t EncodeTimeout(absl::Duration left) {
  const absl::Duration bounded = std::clamp(left, absl::ZeroDuration(), kForwardTimeoutMax);
  return static_cast<uint64_t>(absl::ToInt64Milliseconds(bounded));
}

absl::Duration DecodeTimeout(uint64_t milliseconds) {
  const auto limit_ms = static_cast<uint64_t>(absl::ToInt64Milliseconds(kForwardTimeoutMax));
  return absl::Milliseconds(static_cast<int64_t>(std::min(milliseconds, limit_ms)));
}

std::string Encode(std::vector<ProposalResult> results) {
  pb::ProposeResponse message;
  for (ProposalResult& result : results) {
    pb::ProposalAnswer* out = message.add_answers();
    out->set_error(static_cast<uint32_t>(result.error));
    out->set_status_code(static_cast<uint32_t>(result.reply.status.code()));
    if (!result.reply.status.ok()) {
      out->set_status_message(result.reply.status.message().data(),
                              result.reply.status.message().size());
      result.reply.status.ForEachPayload([out](auto tag, const absl::Cord& subject) {
        (*out->mutable_status_tags())[std::string(tag)] = std::string(subject);
        if (tag == kErrorDetailsTag.name) return;
        out->set_status_tag(std::string(tag));
        out->set_status_subject(std::string(subject));
      });
    }
    out->set_body(std::move(result.reply.body));
    out->mutable_position()->set_index(result.position.index);
    out->mutable_position()->set_term(result.position.term);
    out->set_log_ms(result.phases.log_ms);
    out->set_followers_ms(result.phases.followers_ms);
    out->set_apply_ms(result.phases.apply_ms);
  }
  return message.SerializeAsString();
}

std::optional<std::vector<ProposalResult>> DecodeProposalResults(std::string_view bytes) {
  std::optional<pb::ProposeResponse> message = ParseMessage<pb::ProposeResponse>(bytes);
  if (!message) return std::nullopt;
  std::vector<ProposalResult> results;
  results.reserve(static_cast<size_t>(message->answers_size()));
  for (pb::ProposalAnswer& answer : *message->mutable_answers()) {
    std::optional<ReplicaError> error = ErrorOf(answer.error());
    if (!error) return std::nullopt;
    ProposalResult& result = results.emplace_back();
    result.error = *error;
    if (answer.status_code() != 0) {
      result.reply.status = absl::Status(static_cast<absl::StatusCode>(answer.status_code()),
                                         answer.status_message());
    }
    if (!answer.status_tag().empty()) {
      result.reply.status.SetPayload(answer.status_tag(), absl::Cord(answer.status_subject()));
    }
    for (const auto& [tag, subject] : answer.status_tags()) {
      result.reply.status.SetPayload(tag, absl::Cord(subject));
    }
    result.reply.body = std::move(*answer.mutable_body());
    result.position = {.index = answer.position().index(), .term = answer.position().term()};
    result.phases = {.log_ms = answer.log_ms(),
                     .followers_ms = answer.followers_ms(),
                     .apply_ms = answer.apply_ms()};
  }
  return results;
}

void Encode(const raft::MemberChange& change, pb::ChangeMembersRequest* out) {
  for (const raft::MemberTarget& target : change.targets) {
    pb::ChangeMembersRequest::Target* to = out->add_targets();
    to->set_id(target.id);
    to->set_fate(static_cast<uint32_t>(target.role));
    if (target.record) to->set_record(*target.record);
  }
  if (change.from) out->set_from(raft::Encode(*change.from));
  out->set_guard(static_cast<uint32_t>(change.guard));
}

std::optional<raft::MemberChange> DecodeChange(const pb::ChangeMembersRequest& in) {
  raft::MemberChange change;
  if (in.guard() > static_cast<uint32_t>(raft::MemberGuard::kCaughtUp)) return std::nullopt;
  change.guard = static_cast<raft::MemberGuard>(in.guard());
  if (in.has_from()) {
    change.from = raft::DecodeMembers(in.from());
    if (!change.from) return std::nullopt;
  }
  for (const pb::ChangeMembersRequest::Target& target : in.targets()) {
    raft::MemberTarget& to = change.targets.emplace_back();
    to.id = target.id();
    if (target.fate() > static_cast<uint32_t>(raft::TargetRole::kRemoved)) return std::nullopt;
    to.role = static_cast<raft::TargetRole>(target.fate());
    if (target.has_record()) to.record = target.record();
  }
  return change;
}

void Encode(const MembersResult& result, pb::ChangeMembersResponse* out) {
  out->set_error(static_cast<uint32_t>(result.error));
  out->set_refusal(static_cast<uint32_t>(result.refusal));
  out->set_members(raft::Encode(result.members));
}

std::optional<MembersResult> DecodeResult(const pb::ChangeMembersResponse& in) {
  std::optional<ReplicaError> error = ErrorOf(in.error());
  std::optional<raft::Members> members = raft::DecodeMembers(in.members());
  if (!error || !members ||
      in.refusal() > static_cast<uint32_t>(raft::ChangeRefusal::kNotCaughtUp)) {
    return std::nullopt;
  }
  return MembersResult{.error = *error,
                       .refusal = static_cast<raft::ChangeRefusal>(in.refusal()),
                       .members = std::move(*members)};
}

std::string Encode(const MemberRecord& record) {
  pb::MemberRecord message;
  message.set_name(record.name);
  for (const std::string& url : record.peer_urls) message.add_peer_urls(url);
  for (const std::string& url : record.client_urls) message.add_client_urls(url);
  message.set_node_uuid(record.node_uuid);
  message.set_joins_as_voter(record.joins_as_voter);
  message.set_managed(record.managed);
  message.set_standby(record.standby);
  message.set_max_voters(static_cast<uint32_t>(record.limit.max_voters));
  message.set_standby_learners(record.limit.standbys);
  return message.SerializeAsString();
}

std::optional<MemberRecord> DecodeMemberRecord(std::string_view bytes) {
  const auto message = ParseMessage<pb::MemberRecord>(bytes);
  if (!message) return std::nullopt;
  return MemberRecord{
      .name = message->name(),
      .peer_urls = {message->peer_urls().begin(), message->peer_urls().end()},
      .client_urls = {message->client_urls().begin(), message->client_urls().end()},
      .node_uuid = message->node_uuid(),
      .joins_as_voter = message->joins_as_voter(),
      .managed = message->managed(),
      .standby = message->standby(),
      .limit = {.max_voters = message->max_voters(), .standbys = message->standby_learners()}};
}

bool IsStandby(const raft::Members& members, MemberId id) {
  return members.IsLearner(id) && RecordOf(members, id).value_or(MemberRecord()).standby;
}

std::optional<MemberRecord> RecordOf(const raft::Members& members, MemberId id) {
  const auto at = members.records.find(id);
  if (at == members.records.end()) return std::nullopt;
  return DecodeMemberRecord(at->second);
}

}  // namespace kv
