// The calls with which members join, leave and restart:
//   join     a blank disk asks any member to admit it (admission.h)
//   leave    a member whose slot is no longer wanted asks to be removed
//   removed  a member asks the others whether it was removed
//   permit   a member that is about to stop asks whether it may do so now
// Each may be repeated without harm. The messages are those of proto/internal/peer.proto. Decoding
// validates them: an error is a message for the log of the sender.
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
inline constexpr char kPermitCall[] = "permit";

using JoinRequest = kvd::internal::JoinRequest;
using JoinAnswer = kvd::internal::JoinResponse;

// Why a member asks the leader whether its process may stop.
enum class PermitReason {
  kRestart,
  kUnknown,  // The platform did not say why the process is to stop.
  kLeave,    // Its slot is no longer wanted, so it must be removed from the cluster first.
};

absl::StatusOr<JoinRequest> DecodeJoinRequest(std::string_view bytes);
// A grant is valid only if its members include the granted id.
absl::StatusOr<JoinAnswer> DecodeJoinAnswer(std::string_view bytes);
std::string RetryJoin(std::string_view reason);  // Returns an encoded JoinAnswer.
// The record of the member that the sender would become under discovery.
MemberRecord ManagedRecord(const JoinRequest& request);

}  // namespace kv::cluster
