// The interface through which the services report their load. server/ops/monitor implements it, and
// shows the busiest keys and clients in the console and in `kvctl top`.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "absl/time/time.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/net/http/call_context.h"

namespace kv::api {

inline constexpr size_t kActivityNameBytesMax = 256;  // Longer keys and user names are truncated.

inline kvd::v1::Client ToWire(const ClientName& client) {
  kvd::v1::Client wire;
  wire.set_address(std::string(client.address));
  wire.set_port(client.port);
  wire.set_user(std::string(client.user.substr(0, kActivityNameBytesMax)));
  return wire;
}

// Thread-safe.
class ActivityRecorder {
 public:
  enum class Kind { kRead, kWrite, kEvent };

  virtual ~ActivityRecorder() = default;

  // Records `count` requests or watch events whose total size is `bytes`. It is called for every
  // request, so under load it should neither lock nor allocate.
  virtual void Count(Kind kind, const ClientName& client, std::string_view key, size_t count,
                     size_t bytes) = 0;
  virtual void AddSlowRequest(kvd::v1::SlowRequest request) = 0;
  // Called about once a second with Runtime::Uptime, so that old records can expire.
  virtual void Tick(absl::Duration now) = 0;
};

}  // namespace kv::api
