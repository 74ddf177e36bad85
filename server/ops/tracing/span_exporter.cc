#include "server/ops/tracing/span_exporter.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <array>
#include <random>
#include <span>
#include <utility>

#include "base/status.h"
#include "base/text.h"
#include "base/version.h"
#include "proto/otlp/trace.pb.h"
#include "server/replica/peers/grpc_stream.h"

namespace kv::tracing {
namespace {

namespace otlp = kvd::otlp;

constexpr std::string_view kExport = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
// The most requests in one batch. Each request's spans take less than 2 KiB, so a batch fits gRPC's
// usual limit of 4 MiB.
constexpr size_t kQueueMax = 2048;
// Once this many requests are queued, they are exported without waiting for the next tick.
constexpr size_t kEarlyExportSize = 512;
constexpr absl::Duration kExportTickInterval = absl::Seconds(1);
constexpr absl::Duration kTimeout = absl::Seconds(5);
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

int64_t CountSpans(std::span<const api::SampledRequest> requests) {
  int64_t count = std::ssize(requests);
  for (const auto& request : requests) ForEachPhase(request, [&](auto...) { ++count; });
  return count;
}

// Returns a serialized ExportTraceServiceRequest. IDs derive from `seed`, which must be random.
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

}  // namespace

SpanExporter::SpanExporter(Parts parts, Settings settings)
    : parts_(std::move(parts)), settings_(std::move(settings)) {
  actor_.Spawn(ExportPeriodically());
}

bool SpanExporter::Sample(const api::TraceParent& parent) {
  if (parent.valid()) return parent.sampled;
  if (settings_.sampling_rate == 0) return false;
  // Use multiples of the golden ratio as cheap pseudo-random numbers, because Runtime::Random costs
  // a system call. Simply taking every Nth request would be biased if a client repeats a fixed
  // sequence of requests.
  const uint64_t draw = draw_.fetch_add(0x9e3779b97f4a7c15, std::memory_order_relaxed);
  return draw / (UINT64_MAX / kSampleAll + 1) < settings_.sampling_rate;
}

void SpanExporter::Add(api::SampledRequest request) {
  request.end = parts_.now();
  const MutexLock lock(mutex_);
  // If the queue is full, drop the request and count its spans as dropped.
  if (queue_.size() == kQueueMax) return parts_.metrics->CountSpans(0, CountSpans({&request, 1}));
  queue_.push_back(std::move(request));
  if (queue_.size() != kEarlyExportSize) return;
  actor_.Post([this] {
    if (!failing_) Export(kEarlyExportSize);
  });
}

void SpanExporter::Drain() {
  std::promise<void> drained;
  const std::future<void> done = drained.get_future();
  actor_.Post([this, drained = std::move(drained)]() mutable {
    drained_ = std::move(drained);
    Export(/*requests_min=*/1);
  });
  done.wait_for(std::chrono::seconds(1));
}

Task<> SpanExporter::ExportPeriodically() {
  while (true) {
    if (connection_ != nullptr && parts_.runtime->Uptime() >= deadline_) connection_->Abort();
    Export(/*requests_min=*/1);
    co_await actor_.Sleep(kExportTickInterval);
  }
}

void SpanExporter::Export(size_t requests_min) {
  if (!batch_.empty()) return;
  {
    const MutexLock lock(mutex_);
    if (queue_.size() >= (drained_ ? 1 : requests_min)) batch_.swap(queue_);
  }
  if (batch_.empty()) {
    if (drained_) std::exchange(drained_, std::nullopt)->set_value();
    return;
  }
  deadline_ = parts_.runtime->Uptime() + kTimeout;
  parts_.transport->Dial(settings_.collector->Text(), kTimeout, actor_.loop(),
                         std::bind_front(&SpanExporter::OnDialed, this));
}

void SpanExporter::OnDialed(absl::StatusOr<std::unique_ptr<Pipe>> pipe) {
  if (!pipe.ok()) return Finish(CountSpans(batch_), Message(pipe.status()));
  // This shared_ptr doesn't own `this`. That is safe because the connection calls its handler on
  // the actor's loop, which stops first.
  const std::shared_ptr<Handler> handler(static_cast<Handler*>(this), [](Handler*) {});
  connection_ = std::make_shared<Connection>(
      parts_.runtime, *std::move(pipe), kExport, Connection::Limits{.message_bytes = 64 << 10},
      handler, settings_.collector->is_unix() ? "localhost" : settings_.collector->HostPort());
  connection_->Send(EncodeSpans(batch_, settings_, parts_.runtime->Random()));
  // Close only the sending side, then wait for the response.
  connection_->Close(absl::OkStatus());
  connection_->ReadOn(actor_.handle());
}

void SpanExporter::OnEnd(const absl::Status& why) {
  const int64_t span_count = CountSpans(batch_);
  otlp::ExportTraceServiceResponse response;
  if (why.ok() && response_ && response.ParseFromString(*response_)) {
    const auto& part = response.partial_success();
    Finish(std::clamp<int64_t>(part.rejected_spans(), 0, span_count), part.error_message());
  } else if (parts_.runtime->Uptime() >= deadline_) {
    Finish(span_count, "no response within " + absl::FormatDuration(kTimeout));
  } else if (why.ok() || kNotHttp2Tag.IsOn(why)) {
    // Use our own message, because the one in `why` assumes that the other end is a kvd member.
    Finish(span_count, "the response is not OTLP over gRPC");
  } else {
    Finish(span_count, why.ToString());
  }
}

void SpanExporter::Finish(int64_t dropped, std::string_view reason) {
  parts_.metrics->CountSpans(CountSpans(batch_) - dropped, dropped);
  failing_ = dropped > 0;
  if (failing_ && warnings_.Allow(parts_.runtime->Uptime())) {
    spdlog::warn(
        "dropped {} spans, because the export to {} failed: {}; check that a collector accepts "
        "OTLP over gRPC without TLS at --distributed-tracing-address",
        dropped, settings_.collector->Text(), QuoteForLog(reason));
  }
  batch_.clear();
  connection_.reset();
  response_.reset();
  if (!failing_ || drained_) Export(kEarlyExportSize);
}

}  // namespace kv::tracing
