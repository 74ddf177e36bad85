// Turns requests into spans of the OpenTelemetry protocol (OTLP): one span for each request, and a
// child for each of its phases. docs/operate/monitoring.md#tracing lists the attributes.
#pragma once

#include <cstdint>
#include <span>
#include <string>

#include "server/api/rpc/span_sink.h"
#include "server/ops/tracing/settings.h"

namespace kv::tracing {

int64_t CountSpans(std::span<const api::SampledRequest> requests);
// Returns a serialized ExportTraceServiceRequest. IDs derive from `seed`, which must be random.
std::string EncodeSpans(std::span<const api::SampledRequest> requests, const Settings& settings,
                        uint64_t seed);

}  // namespace kv::tracing
