// Encoding and zero-copy decoding of the commands in the Raft log (proto/internal/command.proto).
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/principal.h"
#include "server/kv/errors.h"

namespace etcdserverpb {
class TxnRequest;
}
namespace kvd::internal {
enum Kind : int;
}

namespace kv {

// The cluster version that added sessions, increments and the list of TTLs.
inline constexpr uint32_t kSessionVersion = 5;

// `min_version` is the lowest cluster version that supports the command (cluster_version.h).
std::string EncodeCommand(kvd::internal::Kind kind, std::string_view body,
                          uint32_t min_version = 1);

// Returns a no-op command whose log entry always becomes a landmark: a point at which two copies of
// the log can be compared to detect a fork (storage/mvcc/lineage.h).
const std::string& LandmarkCommand();

// Attaches the client's identity to a command, so that the state machine checks its permissions.
std::string WithPrincipal(std::string command, const Principal& principal);

// Each of these returns a suffix that sets one Command field when appended to an encoded command.
std::string EncodeCommandTime(int64_t unix_millis);
std::string EncodeAuthorized();
std::string EncodeContinuesRevoke();
// These also set the min_version that they need.
std::string EncodeIncrement();
std::string EncodeTtlList(const std::vector<uint32_t>& ttls);

// Identifies the attempts of one write (sessions.h).
struct WriteIdentity {
  uint64_t session = 0;  // 0 if the write has no identity.
  uint64_t nonce = 0;
  uint64_t sequence = 0;
  uint32_t checksum = 0;
};

// A decoded etcdserverpb.PutRequest. Puts are so common that they have their own fast decoder.
struct PutView {
  std::string_view key;
  std::string_view value;
  int64_t lease = 0;
  bool prev_kv = false;
  bool ignore_value = false;
  bool ignore_lease = false;
};

// A decoded Command; command.proto documents the fields. The string views point into the log entry.
struct CommandView {
  uint32_t kind = 0;  // A kvd.internal.Kind. Newer members may send kinds that are unknown here.
  uint32_t min_version = 0;
  std::string_view body;
  std::optional<std::string_view> user = {};  // Unset if kvd itself issued the command.
  uint64_t auth_revision = 0;
  int64_t time_ms = 0;  // The Unix time in milliseconds, or 0 if the command has none.
  std::string_view rate_charges = {};
  bool over_rate = false;
  bool authorized = false;
  uint64_t keys_max = 0;
  uint64_t deletion_bytes_max = 0;
  bool continues_revoke = false;
  bool ttl_puts = false;
  WriteIdentity identity = {};
  bool increment = false;
  std::string_view ttls = {};

  // The decoded body, once PutBodyOf or TxnBodyOf has been called. Several steps need it.
  mutable std::optional<PutView> put = {};
  mutable std::shared_ptr<etcdserverpb::TxnRequest> txn = {};
};
// Returns nullopt if `bytes` is not a valid Command.
std::optional<CommandView> ReadCommand(std::string_view bytes);

// Parses the body of a command as a protobuf message.
template <typename Body>
absl::StatusOr<Body> BodyOf(const CommandView& command) {
  Body body;
  if (body.ParseFromArray(command.body.data(), static_cast<int>(command.body.size()))) return body;
  return MalformedCommandError(Body::descriptor()->name());
}

std::optional<PutView> ReadPut(std::string_view bytes);

// These return the body of a PUT or a TXN, and decode it only the first time. The result is not
// null, and lives as long as `command`.
absl::StatusOr<const PutView*> PutBodyOf(const CommandView& command);
absl::StatusOr<etcdserverpb::TxnRequest*> TxnBodyOf(const CommandView& command);

}  // namespace kv
