// kvctl's output formats, which match etcdctl's byte for byte:
//
//   simple    text for people and scripts
//   table     rows and columns
//   fields    one line `"Name" : value` for each field
//   json      the response as Go encodes it: IDs as numbers, bytes in base64, no zero fields
//   protobuf  the encoded response
//
// Most commands support only some of the formats.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "absl/time/time.h"
#include "client/kvctl/output/go_text.h"
#include "client/kvctl/output/table.h"
#include "proto/etcd/rpc.pb.h"

namespace kv::kvctl {

namespace pb = etcdserverpb;

enum class Format { kSimple, kTable, kJson, kFields, kProtobuf };
std::optional<Format> ParseFormat(std::string_view name);
std::string_view Name(Format format);

struct Style {
  Format format = Format::kSimple;
  bool hex = false;           // Prints keys and values (simple) or IDs (fields, json) in hex.
  bool values_only = false;   // The simple format omits the keys.
  bool decode = false;        // The simple format pretty-prints values (--decode).
  size_t width = 0;           // The maximum width of a table, or 0 for no limit.
  bool extra_tables = false;  // Allows -w table for lists where etcdctl doesn't.
};

struct EndpointHealth {
  std::string endpoint;
  absl::Duration took;
  std::string error;  // Empty if the endpoint is healthy.
};

struct EndpointStatus {
  std::string endpoint;
  pb::StatusResponse status;
};

struct EndpointHash {
  std::string endpoint;
  pb::HashKVResponse hash;
};

// The contents of a snapshot file, with the columns of `etcdutl snapshot status`.
struct SnapshotStatus {
  uint32_t hash = 0;
  int64_t revision = 0;
  int64_t keys = 0;
  uint64_t bytes = 0;
  std::string version;
};

struct RevokedLease {
  int64_t id = 0;
  pb::LeaseRevokeResponse response;
};

struct LeaseTimeLeft {
  bool with_keys = false;  // The request asked for the keys.
  pb::LeaseTimeToLiveResponse response;
};

// The result of a command that manages members, versions or users.
struct Change {
  const google::protobuf::Message& response;  // Must outlive this struct.
  std::string text;                           // The output for -w simple.
  bool has_fields = false;                    // Whether the command supports -w fields.
};

struct NamedRole {
  std::string name;
  pb::AuthRoleGetResponse response;
};

// The fields of a flat JSON object. JsonLine formats them as one line, with a newline.
using JsonFields = std::vector<
    std::pair<std::string_view, std::variant<std::string, int64_t, uint64_t, double, bool>>>;
std::string JsonLine(const JsonFields& fields);

// Formats a message of kvd's own API as one line, using the standard protobuf JSON mapping.
std::string JsonLineOf(const google::protobuf::Message& message);

// Returns `name` as is, or quoted and escaped if it has unprintable characters, quotes or
// backslashes.
std::string PrintableName(std::string_view name);
std::string CountOfKeys(int64_t keys);  // "1 key" or "2 keys".

// Formats a permission's key range as etcdctl does: "a", "[a, b)" or "[a, <open ended>".
std::string KeyRangeText(const std::string& key, const std::string& range_end);

// Formats a response. Returns nullopt if the response does not support the format of `style`.
std::optional<std::string> Show(const pb::PutResponse& response, const Style& style);
std::optional<std::string> Show(const pb::RangeResponse& response, const Style& style);
std::optional<std::string> Show(const pb::DeleteRangeResponse& response, const Style& style);
std::optional<std::string> Show(const pb::TxnResponse& response, const Style& style);
std::optional<std::string> Show(const pb::WatchResponse& response, const Style& style);
std::optional<std::string> Show(const pb::LeaseGrantResponse& response, const Style& style);
std::optional<std::string> Show(const RevokedLease& lease, const Style& style);
std::optional<std::string> Show(const LeaseTimeLeft& lease, const Style& style);
std::optional<std::string> Show(const pb::LeaseKeepAliveResponse& response, const Style& style);
std::optional<std::string> Show(const pb::LeaseLeasesResponse& response, const Style& style);
std::optional<std::string> Show(const pb::MemberListResponse& response, const Style& style);
std::optional<std::string> Show(const pb::AlarmResponse& response, const Style& style);
std::optional<std::string> Show(const NamedRole& role, const Style& style);
std::optional<std::string> Show(const pb::AuthRoleListResponse& response, const Style& style);
std::optional<std::string> Show(const pb::AuthUserListResponse& response, const Style& style);
std::optional<std::string> Show(const Change& change, const Style& style);
std::optional<std::string> Show(const std::vector<EndpointHealth>& list, const Style& style);
std::optional<std::string> Show(const std::vector<EndpointStatus>& list, const Style& style);
std::optional<std::string> Show(const std::vector<EndpointHash>& list, const Style& style);
std::optional<std::string> Show(const SnapshotStatus& status, const Style& style);
std::optional<std::string> Show(const pb::HashKVResponse& of_file, const Style& style);

}  // namespace kv::kvctl
