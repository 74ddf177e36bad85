// The calls with which members join, leave and restart:
//   join     a blank disk asks any member to admit it (admission.h)
//   leave    a member whose slot is no longer wanted asks to be removed
//   removed  a member asks the others whether it was removed
//   permit   a member that is about to stop asks whether it may do so now
// Each may be repeated without harm. The messages are those of proto/internal/peer.proto. Decoding
// validates them: an error is a message for the log of the sender.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/cluster/node_status.h"
#include "server/raft/members.h"
#include "server/replica/forward.h"

namespace kv::cluster {

inline constexpr char kJoinCall[] = "join";
inline constexpr char kLeaveCall[] = "leave";
inline constexpr char kRemovedCall[] = "removed";
inline constexpr char kPermitCall[] = "permit";

struct JoinRequest {
  std::string name;
  std::string node_uuid;
  std::vector<std::string> peer_urls;
  std::vector<std::string> client_urls;
  std::string version;           // The sender's release. It is used only in messages.
  uint32_t machine_version = 0;  // The newest machine version that the sender supports.
  uint32_t oldest_machine_version = 0;
  uint32_t protocol_min = kProtocolMin;
  uint32_t protocol_max = kProtocolMax;
  std::string token_hash;
  // True if the disk asks for the record that `member add` has created for its peer URLs. False if
  // it runs under discovery, and asks for a new record.
  bool added = false;
  VoterLimit limit{};  // The sender's flags, for its new record.
  friend bool operator==(const JoinRequest&, const JoinRequest&) = default;
};

struct JoinAnswer {
  enum class Kind {
    kGranted,  // The disk is member `member_id`; `members` has its record.
    kRefused,  // A retry with this disk and these settings cannot succeed.
    kRetry,    // The disk should ask again later.
  };
  Kind kind = Kind::kRetry;
  std::string reason;
  uint64_t cluster_id = 0;
  MemberId member_id = 0;
  raft::Members members{};
  friend bool operator==(const JoinAnswer&, const JoinAnswer&) = default;
};

// Why a member asks the leader whether its process may stop.
enum class PermitReason {
  kRestart,
  kUnknown,  // The platform did not say why the process is to stop.
  kLeave,    // Its slot is no longer wanted, so it must be removed from the cluster first.
};

std::string Encode(const JoinRequest& request);
absl::StatusOr<JoinRequest> DecodeJoinRequest(std::string_view bytes);
std::string Encode(const JoinAnswer& answer);
absl::StatusOr<JoinAnswer> DecodeJoinAnswer(std::string_view bytes);

}  // namespace kv::cluster
