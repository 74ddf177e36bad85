// Calls between the replicas of a cluster: "propose" and "change-members", with which a member
// forwards requests of its own clients to the leader, and "verify" (proto/internal/peer.proto). The
// file also defines the member record.
//
// Converts between the replica's types and messages. Decode functions accept any input: they return
// nothing if it is malformed or contains a value that this build does not know. Stateless.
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

// A ProposeRequest without a term. It is only served, never sent: 0.3.0 uses it until it has
// applied the entry that raises its cluster from version 1.
inline constexpr char kProposeCall[] = "propose";
inline constexpr char kProposeInTermCall[] = "propose-in-term";
inline constexpr char kChangeMembersCall[] = "change-members";
inline constexpr char kVerifyCall[] = "verify";

// Converts the time left to and from whole milliseconds. The result is between 0 and one day.
uint64_t EncodeTimeout(absl::Duration left);
absl::Duration DecodeTimeout(uint64_t milliseconds);

// The error for a forwarded request that was dropped after it may have taken effect (UNKNOWN).
const absl::Status& OutcomeUnknown();
// The error for a request that certainly had no effect (UNAVAILABLE): another member may serve it.
const absl::Status& NotServed();

// Returns a request from `self` to the member `to`. Request is a message with a ForwardHeader.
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

// Returns nothing if the request is malformed, or for another member that once had this address.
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

// One member's --max-voters and --standby-learners.
struct VoterLimit {
  size_t max_voters = 0;  // 0 if the member has not published its flags, as with 0.3.0.
  bool standbys = false;
  friend bool operator==(const VoterLimit&, const VoterLimit&) = default;
};

// The data of one member that the cluster's configuration stores, besides its id and role.
struct MemberRecord {
  std::string name;  // Empty until the member has started once.
  std::vector<std::string> peer_urls;
  std::vector<std::string> client_urls;
  std::string node_uuid;        // The id of the member's disk. Empty until a disk has joined.
  bool joins_as_voter = false;  // The learner becomes a voter once it has started and caught up.
  bool managed = false;         // The leader promotes, replaces and removes this discovered member.
  bool standby = false;         // See IsStandby.
  VoterLimit limit{};           // Only managed members publish it.
  friend bool operator==(const MemberRecord&, const MemberRecord&) = default;
};
std::string Encode(const MemberRecord& record);
std::optional<MemberRecord> DecodeMemberRecord(std::string_view bytes);
// Returns nothing if the member has no record or an unreadable one.
std::optional<MemberRecord> RecordOf(const raft::Members& members, MemberId id);
// A standby is a managed learner for which no vote is left. It serves clients like a follower.
bool IsStandby(const raft::Members& members, MemberId id);

}  // namespace kv
