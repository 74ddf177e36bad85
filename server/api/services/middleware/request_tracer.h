// Traces requests for the audit log, the slow request log, the activity statistics and distributed
// tracing. Thread-safe. RpcService traces all methods except client streams.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "absl/time/time.h"
#include "base/log_limit.h"
#include "base/mutex.h"
#include "server/api/admin/activity_recorder.h"
#include "server/api/admin/metrics.h"
#include "server/api/rpc/call.h"
#include "server/api/rpc/span_sink.h"
#include "server/api/services/middleware/audit_log.h"

namespace kv::api {

// Per-method metadata for tracing.
struct TracedMethod {
  Method method;
  ListOperations list_operations;
  const google::protobuf::Descriptor* response_type;
  bool streams;
  std::string span_name;  // package.Service/Method
};

class RequestTracer {
 public:
  struct Parts {  // Dependencies. They must outlive every call.
    Runtime* runtime = nullptr;
    Metrics* metrics = nullptr;
    AuditLog* audit = nullptr;
    // `activity` and `now` are unset in a process that is not a member.
    ActivityRecorder* activity = nullptr;
    std::function<absl::Time()> now = {};
    SpanSink* spans = nullptr;  // Null if distributed tracing is off.
  };
  // A request is slow if it takes longer than `slow`. Streams and kUntimedMethods (access.h) never
  // count as slow.
  RequestTracer(Parts parts, absl::Duration slow)
      : parts_(std::move(parts)), slow_threshold_(slow) {}

  // Registers a method. All methods must be registered before the first call.
  const TracedMethod& Add(const TracedMethod& method) { return methods_.emplace_back(method); }
  // Starts a trace. `method` must come from Add, and `call` must stay valid until the RPC ends.
  std::unique_ptr<CallTrace> Begin(const TracedMethod& method, const Call& call,
                                   const google::protobuf::Message& request, size_t bytes);

 private:
  class Trace;

  const Parts parts_;
  const absl::Duration slow_threshold_;
  std::deque<TracedMethod> methods_;
  Mutex mutex_;
  LogLimit slow_log_limit_ ABSL_GUARDED_BY(mutex_) = {.interval = absl::Seconds(1), .burst = 10};
  uint64_t suppressed_ ABSL_GUARDED_BY(mutex_) = 0;  // Slow requests skipped by the rate limit.
};

}  // namespace kv::api
