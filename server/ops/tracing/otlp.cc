#include "server/ops/tracing/otlp.h"

#include <algorithm>
#include <array>
#include <random>
#include <utility>

#include "base/status.h"
#include "base/text.h"
#include "base/version.h"
#include "proto/otlp/trace.pb.h"

namespace kv::tracing {
namespace {

namespace otlp = kvd::otlp;

constexpr size_t kErrorBytesMax = 200;

// Calls visit(name, start, end) for each phase that took time. Only the durations are known, so the
// phases are laid out backwards from the request's end, and the remaining time counts as queueing.
void ForEachPhase(const api::SampledRequest& request, const auto& visit) {
  const absl::Time start = request.end - request.took;
  absl::Time end = request.end;
  for (const auto& [name, ms] : {std::pair{"read", request.phases.read_ms},
                                 {"apply", request.phases.apply_ms},
                                 {"followers", request.phases.followers_ms},
                                 {"log", request.phases.log_ms}}) {
    // Keep the phase within the request's span. Some phases were timed on the leader, so their sum
    // can exceed the duration that this member measured.
    const absl::Time from = std::clamp(end - absl::Milliseconds(ms), start, end);
    if (from < end) {
      visit(name, from, end);
      end = from;
    }
  }
  if (start < end && end < request.end) visit("queue", start, end);
}

std::string IdBytes(uint64_t id) {
  std::string bytes;
  for (int shift = 56; shift >= 0; shift -= 8) bytes += static_cast<char>(id >> shift);
  return bytes;
}

otlp::KeyValue::Value& AddAttribute(auto& owner, const char* name) {
  otlp::KeyValue& attribute = *owner.add_attributes();
  attribute.set_key(name);
  return *attribute.mutable_value();
}

void AddText(auto& owner, const char* name, const std::string& text) {
  if (text.empty()) return;
  // Send invalid UTF-8 as bytes, because such a string may make a collector reject the whole batch.
  if (Utf8Bytes(text) < text.size()) return AddAttribute(owner, name).set_bytes_value(text);
  AddAttribute(owner, name).set_string_value(text);
}

void Describe(const api::SampledRequest& request, otlp::Span& span) {
  AddText(span, "rpc.system.name", "grpc");
  AddText(span, "rpc.method", request.method);
  AddText(span, "rpc.response.status_code", absl::StatusCodeToString(request.status.code()));
  AddText(span, "client.address", request.address);
  AddAttribute(span, "client.port").set_int_value(request.port);
  AddText(span, "kvd.key", request.key);
  AddAttribute(span, "kvd.request_bytes")
      .set_int_value(static_cast<int64_t>(request.request_bytes));
  AddAttribute(span, "kvd.response_bytes")
      .set_int_value(static_cast<int64_t>(request.response_bytes));
  // By OpenTelemetry convention, client errors don't mark the server span as failed.
  using enum absl::StatusCode;
  constexpr std::array kFaults = {kUnknown,  kDeadlineExceeded, kUnimplemented,
                                  kInternal, kUnavailable,      kDataLoss};
  if (std::ranges::count(kFaults, request.status.code()) == 0) return;
  const std::string_view error = Message(request.status).substr(0, kErrorBytesMax);
  span.mutable_status()->set_code(otlp::Span::Status::CODE_ERROR);
  span.mutable_status()->set_message(std::string(error.substr(0, Utf8Bytes(error))));
}

void AddSpans(const api::SampledRequest& request, std::mt19937_64& ids, otlp::ScopeSpans& spans) {
  // If the client sent no trace context, start a new trace with a random ID.
  const api::TraceParent parent =
      request.parent.valid() ? request.parent : api::TraceParent{ids(), ids()};
  const std::string trace = IdBytes(parent.trace_high) + IdBytes(parent.trace_low);
  const auto add = [&](const std::string& name, absl::Time start, absl::Time end) -> otlp::Span& {
    otlp::Span& span = *spans.add_spans();
    span.set_trace_id(trace);
    span.set_span_id(IdBytes(ids()));
    span.set_name(name);
    span.set_kind(otlp::Span::KIND_INTERNAL);
    span.set_start_time_unix_nano(static_cast<uint64_t>(absl::ToUnixNanos(start)));
    span.set_end_time_unix_nano(static_cast<uint64_t>(absl::ToUnixNanos(end)));
    return span;
  };
  otlp::Span& request_span = add(request.method, request.end - request.took, request.end);
  request_span.set_kind(otlp::Span::KIND_SERVER);
  if (parent.valid()) request_span.set_parent_span_id(IdBytes(parent.span));
  Describe(request, request_span);
  ForEachPhase(request,
               [&](auto... phase) { add(phase...).set_parent_span_id(request_span.span_id()); });
}

}  // namespace

int64_t CountSpans(std::span<const api::SampledRequest> requests) {
  int64_t count = std::ssize(requests);
  for (const auto& request : requests) ForEachPhase(request, [&](auto...) { ++count; });
  return count;
}

std::string EncodeSpans(std::span<const api::SampledRequest> requests, const Settings& settings,
                        uint64_t seed) {
  otlp::ExportTraceServiceRequest message;
  otlp::ResourceSpans& member = *message.add_resource_spans();
  AddText(*member.mutable_resource(), "service.name", settings.service_name);
  AddText(*member.mutable_resource(), "service.instance.id", settings.instance_id);
  otlp::ScopeSpans& spans = *member.add_scope_spans();
  spans.mutable_scope()->set_name("kvd");
  spans.mutable_scope()->set_version(std::string(api::kKvdVersion));
  std::mt19937_64 ids(seed);
  for (const auto& request : requests) AddSpans(request, ids, spans);
  return message.SerializeAsString();
}

}  // namespace kv::tracing
