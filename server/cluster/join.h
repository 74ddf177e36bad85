// The calls with which members come and go:
//   join     a blank disk asks any member to admit it (discovery)
//   claim    a blank disk asks any member for the record that `member add` made for it
//   leave    a member whose slot is no longer wanted asks to be removed
//   removed  a member asks the others whether it was removed
//   permit   a member that is about to stop asks whether it may do so now
// Each may be repeated without harm. The messages are those of proto/internal/peer.proto. A join
// and a claim share one request and one answer here. Decoding validates them: an error is a
// reason for the log of the sender.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/cluster/node_status.h"
#include "server/raft/members.h"

namespace kv::cluster {

inline constexpr char kJoinCall[] = "join";
inline constexpr char kClaimCall[] = "claim";
inline constexpr char kLeaveCall[] = "leave";
inline constexpr char kRemovedCall[] = "removed";
inline constexpr char kPermitCall[] = "permit";

// Of a join and of a claim, which contains only the first four fields and the protocol.
struct JoinRequest {
  std::string name;
  std::string node_uuid;
  std::vector<std::string> peer_urls;  // A claim finds the record by these.
  std::vector<std::string> client_urls;
  std::string version;           // Of the build, for the log.
  uint32_t machine_version = 0;  // The newest that the build can run.
  uint32_t protocol_min = kProtocolMin;
  uint32_t protocol_max = kProtocolMax;
  std::string token_hash;
  std::optional<uint64_t> slot;  // The number of a StatefulSet's slot.
  friend bool operator==(const JoinRequest&, const JoinRequest&) = default;
};

// To a join and to a claim.
struct JoinAnswer {
  enum class Kind {
    kGranted,  // The disk is member `member_id`; `members` has its record.
    kRefused,  // Final for this disk with these settings; `reason` has the next step.
    kRetry,    // Not now; `reason` has the reason. Never to a claim.
  };
  Kind kind = Kind::kRetry;
  std::string reason;
  uint64_t cluster_id = 0;
  MemberId member_id = 0;
  raft::Members members{};
  friend bool operator==(const JoinAnswer&, const JoinAnswer&) = default;
};

enum class PermitReason {
  kRestart,
  kUnknown,  // The platform did not say why the process is to stop.
};

std::string Encode(const JoinRequest& request);
absl::StatusOr<JoinRequest> DecodeJoinRequest(std::string_view bytes);
std::string Encode(const JoinAnswer& answer);
absl::StatusOr<JoinAnswer> DecodeJoinAnswer(std::string_view bytes);
std::string EncodeClaim(const JoinRequest& request);
absl::StatusOr<JoinRequest> DecodeClaim(std::string_view bytes);
std::string EncodeClaimAnswer(const JoinAnswer& answer);
absl::StatusOr<JoinAnswer> DecodeClaimAnswer(std::string_view bytes);

}  // namespace kv::cluster
