// The interface between the services and distributed tracing (server/ops/tracing).
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/runtime/phases.h"
#include "server/net/http/trace_parent.h"

namespace kv::api {

// The data that goes into the spans of a finished request. It never includes the value of a key or
// a password.
struct SampledRequest {
  TraceParent parent;
  std::string method;   // For example etcdserverpb.KV/Put.
  std::string key;      // One of the request's keys, truncated. May be empty.
  std::string address;  // The client's address and port.
  uint16_t port = 0;
  size_t request_bytes = 0;
  size_t response_bytes = 0;
  absl::Status status;
  Phases phases;
  absl::Duration took;
  absl::Time end = {};  // Set by the sink.
};

// Thread-safe. Neither function waits for the network.
class SpanSink {
 public:
  virtual ~SpanSink() = default;
  virtual bool Sample(const TraceParent& parent) = 0;  // Decides whether a request gets spans.
  virtual void Add(SampledRequest request) = 0;        // Call when a sampled request ends.
};

}  // namespace kv::api
