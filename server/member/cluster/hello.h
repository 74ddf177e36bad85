// Encoding of the calls with which processes find each other and found a cluster: "hello"
// and "prepare" of proto/internal/peer.proto. Also the hashes that show whether two
// processes have the same settings. Stateless.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/member/cluster/node_status.h"

namespace kv::cluster {

inline constexpr char kHelloCall[] = "hello";
inline constexpr char kPrepareCall[] = "prepare";

// Any process other than `to_name` responds with an error. A response is a Hello without a name.
using Hello = kvd::internal::HelloRequest;
std::string EncodeHello(const NodeStatus& from, const std::string& to_name = "");
absl::StatusOr<Hello> DecodeHello(std::string_view bytes);
absl::StatusOr<NodeStatus> DecodeHelloAnswer(std::string_view bytes);

// Prepare sends a record, and gets a verdict. A refusal decodes as FAILED_PRECONDITION.
std::string EncodeRecordRequest(const BootstrapRecord& record);
absl::StatusOr<BootstrapRecord> DecodeRecordRequest(std::string_view bytes);
std::string EncodeVerdict(const absl::Status& verdict);
absl::Status DecodeVerdict(std::string_view bytes);

// Formats a list in the syntax of --join. Different lists have different texts.
std::string ListText(const std::vector<ListedMember>& list);

// HMAC-SHA256 with the token as the key, because the token itself is never sent.
std::string HashToken(std::string_view token);
// Hashes what all founders must share: the token, the protocol version and --initial-cluster.
std::string HashConfiguration(std::string_view token, const std::vector<ListedMember>& list);
// Hashes the shared settings of discovery: the token, the slots and the number of founders.
std::string HashSlots(std::string_view token_hash, const std::vector<ListedMember>& slots,
                      size_t initial_members);

}  // namespace kv::cluster
