// Encoding for the RPCs between replicas (proto/internal/peer.proto): "propose" and
// "change-members", which forward client requests to the leader, and "verify". This file also
// defines MemberRecord.
//
// The Decode functions accept untrusted input, and return nullopt if it is malformed or contains a
// value that this build doesn't know.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "proto/internal/parse.h"
#include "server/raft/members.h"
#include "server/replica/network.h"
#include "server/replica/result.h"

namespace kvd::internal {
class ChangeMembersRequest;
class ChangeMembersResponse;
class ProposeRequest;
class VerifyResponse;
}  // namespace kvd::internal

namespace kv {

inline constexpr char kProposeInTermCall[] = "propose-in-term";
inline constexpr char kChangeMembersCall[] = "change-members";
inline constexpr char kVerifyCall[] = "verify";

// These convert a timeout to and from whole milliseconds, clamped between zero and one day.
uint64_t EncodeTimeout(absl::Duration left);
absl::Duration DecodeTimeout(uint64_t milliseconds);

// The error for a forwarded request that was dropped after it may have taken effect (UNKNOWN).
const absl::Status& OutcomeUnknown();
// The error for a request that certainly had no effect (UNAVAILABLE): another member may serve it.
const absl::Status& NotServed();

// Returns an empty request whose ForwardHeader addresses it from `self` to the member `to`.
template <typename Request>
Request NewForward(const LocalIdentity& self, MemberId to) {
  Request request;
  request.mutable_header()->set_cluster_id(self.cluster_id);
  request.mutable_header()->set_from_member_id(self.member_id);
  request.mutable_header()->set_to_member_id(to);
  return request;
}

template <typename Message>
std::optional<Message> ParseMessage(std::string_view bytes) {
  Message message;
  if (!ParseFromPeer(bytes, message)) return std::nullopt;
  return message;
}

template <typename Message>
std::optional<Message> ParseAnswer(const absl::StatusOr<std::string>& answer) {
  return answer.ok() ? ParseMessage<Message>(*answer) : std::nullopt;
}

// Whether a forwarded request that failed with `error` had no effect and should be sent again.
inline bool ShouldRetry(ReplicaError error) {
  return error == ReplicaError::kNoLeader || error == ReplicaError::kStopped;
}

// Returns nullopt if the request is malformed or is addressed to a different cluster or member,
// such as one that used this network address before.
template <typename Request>
std::optional<Request> ParseForward(std::string_view bytes, const LocalIdentity& self) {
  std::optional<Request> request = ParseMessage<Request>(bytes);
  if (request && (request->header().cluster_id() != self.cluster_id ||
                  request->header().to_member_id() != self.member_id)) {
    return std::nullopt;
  }
  return request;
}

// These two functions convert to and from a serialized ProposeResponse.
std::string Encode(std::vector<ProposalResult> results);
std::optional<std::vector<ProposalResult>> DecodeProposalResults(std::string_view bytes);

void Encode(const raft::MemberChange& change, kvd::internal::ChangeMembersRequest* out);
std::optional<raft::MemberChange> DecodeChange(const kvd::internal::ChangeMembersRequest& in);
void Encode(const MembersResult& result, kvd::internal::ChangeMembersResponse* out);
std::optional<MembersResult> DecodeResult(const kvd::internal::ChangeMembersResponse& in);

// The values of one member's --max-voters and --standby-learners flags.
struct VoterLimit {
  size_t max_voters = 0;  // 0 if the member has not published its flags yet.
  bool standbys = false;
  friend bool operator==(const VoterLimit&, const VoterLimit&) = default;
};

// What the cluster configuration stores about a member, besides its ID and role.
struct MemberRecord {
  std::string name;  // Empty until the member has started once.
  std::vector<std::string> peer_urls;
  std::vector<std::string> client_urls;
  std::string node_uuid;        // Identifies the data directory. Empty until the member joins.
  bool joins_as_voter = false;  // The learner becomes a voter once it has started and caught up.
  // The member joined through discovery, so the leader promotes, replaces and removes it
  // automatically.
  bool managed = false;
  bool standby = false;  // See IsStandby.
  VoterLimit limit{};    // Set only for managed members.
  friend bool operator==(const MemberRecord&, const MemberRecord&) = default;
};
std::string Encode(const MemberRecord& record);
std::optional<MemberRecord> DecodeMemberRecord(std::string_view bytes);
// Returns nullopt if the member's record is missing or malformed.
std::optional<MemberRecord> RecordOf(const raft::Members& members, MemberId id);
// Whether the member is a standby: one that joined through discovery but stays a learner because
// the cluster already has --max-voters voters. It serves clients like a follower.
bool IsStandby(const raft::Members& members, MemberId id);

}  // namespace kv
