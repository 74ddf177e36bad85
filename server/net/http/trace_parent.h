// The W3C Trace Context `traceparent` header, which identifies the client span that made a call.
#pragma once

#include <cstdint>
#include <string_view>

namespace kv::api {

struct TraceParent {
  bool valid() const { return span != 0 && (trace_high | trace_low) != 0; }

  uint64_t trace_high = 0;  // The two halves of the trace's ID.
  uint64_t trace_low = 0;
  uint64_t span = 0;
  bool sampled = false;  // The client records this trace.
};

// The result is not valid() if `text` is malformed. Does not allocate.
TraceParent ParseTraceParent(std::string_view text);

}  // namespace kv::api
