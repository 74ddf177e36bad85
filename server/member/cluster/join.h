// The calls with which members join, leave and restart:
//   join     a process without data asks any member to add it (join_policy.h)
//   leave    a member that was scaled down asks to be removed
//   removed  a member asks the others whether it was removed
//   permit   a member that is about to stop requests the restart lock
// All are idempotent, and their messages are in proto/internal/peer.proto. The decoders validate
// their input, and their errors are written for the sender's log.
#pragma once

#include <string>
#include <string_view>

#include "absl/status/statusor.h"
#include "proto/internal/peer.pb.h"
#include "server/member/cluster/node_status.h"
#include "server/replica/forward.h"

namespace kv::cluster {

inline constexpr char kJoinCall[] = "join";
inline constexpr char kLeaveCall[] = "leave";
inline constexpr char kRemovedCall[] = "removed";
inline constexpr char kRestartLockCall[] = "permit";

using JoinRequest = kvd::internal::JoinRequest;
using JoinAnswer = kvd::internal::JoinResponse;

// Why a member asks the leader whether its process may stop.
enum class StopReason {
  kRestart,
  kUnknown,  // The platform did not say why the process is to stop.
  kLeave,    // The member was scaled down, so it must be removed from the cluster first.
};

absl::StatusOr<JoinRequest> DecodeJoinRequest(std::string_view bytes);
// Rejects a GRANTED response whose member list lacks the granted ID.
absl::StatusOr<JoinAnswer> DecodeJoinAnswer(std::string_view bytes);
std::string RetryJoin(std::string_view reason);  // Returns an encoded JoinAnswer.
// Builds the member record for a process that joins through discovery.
MemberRecord ManagedRecord(const JoinRequest& request);

}  // namespace kv::cluster
