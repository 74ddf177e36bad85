// Encodes the "hello" and "prepare" calls (proto/internal/peer.proto), which processes use to find
// each other and bootstrap a cluster, and hashes the settings that they must agree on.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/member/cluster/node_status.h"

namespace kv::cluster {

inline constexpr char kHelloCall[] = "hello";
inline constexpr char kPrepareCall[] = "prepare";

// The receiver returns an error unless its name is `to_name`. The response is also a Hello, with an
// empty `to_name`.
using Hello = kvd::internal::HelloRequest;
std::string EncodeHello(const NodeStatus& from, const std::string& to_name = "");
absl::StatusOr<Hello> DecodeHello(std::string_view bytes);
absl::StatusOr<NodeStatus> DecodeHelloResponse(std::string_view bytes);

// The request of the "prepare" call is a bootstrap record, and its response is a status (the
// verdict). A rejection decodes as FAILED_PRECONDITION.
std::string EncodeRecordRequest(const BootstrapRecord& record);
absl::StatusOr<BootstrapRecord> DecodeRecordRequest(std::string_view bytes);
std::string EncodeVerdict(const absl::Status& verdict);
absl::Status DecodeVerdict(std::string_view bytes);

// Formats a list in the syntax of --join. Different lists have different texts.
std::string ListText(const std::vector<ListedMember>& list);

// Returns an HMAC-SHA256 keyed with the token, so that peers can compare tokens without sending
// them.
std::string HashToken(std::string_view token);
// Hashes what all initial members must share: the token, protocol version and --initial-cluster.
std::string HashConfiguration(std::string_view token, const std::vector<ListedMember>& list);
// Like HashConfiguration, but for a bootstrap with discovery. Hashes the token, the candidate
// processes and the number of initial members.
std::string HashDiscoverySettings(std::string_view token_hash,
                                  const std::vector<ListedMember>& candidates,
                                  size_t initial_members);

}  // namespace kv::cluster
