#include "server/ops/tracing/span_exporter.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "proto/otlp/trace.pb.h"
#include "server/ops/tracing/otlp.h"
#include "server/replica/peers/grpc_stream.h"

namespace kv::tracing {
namespace {

constexpr std::string_view kExport = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
// The most requests in one batch. Each request's spans take less than 2 KiB, so a batch fits gRPC's
// usual limit of 4 MiB.
constexpr size_t kQueueMax = 2048;
// Once this many requests are queued, they are exported without waiting for the next tick.
constexpr size_t kEarlyExportSize = 512;
constexpr absl::Duration kExportTickInterval = absl::Seconds(1);
constexpr absl::Duration kTimeout = absl::Seconds(5);

}  // namespace

SpanExporter::SpanExporter(Parts parts, Settings settings)
    : parts_(std::move(parts)), settings_(std::move(settings)) {
  handle_->Open(loop_.get());
  loop_->Post([this] { Tick(); });
}

SpanExporter::~SpanExporter() {
  handle_->Close();
  loop_->Stop();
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
  loop_->Post([this] {
    if (!failing_) Export(kEarlyExportSize);
  });
}

void SpanExporter::Drain() {
  std::promise<void> drained;
  const std::future<void> done = drained.get_future();
  loop_->Post([this, drained = std::move(drained)]() mutable {
    drained_ = std::move(drained);
    Export(/*requests_min=*/1);
  });
  done.wait_for(std::chrono::seconds(1));
}

void SpanExporter::Tick() {
  if (connection_ != nullptr && parts_.runtime->Uptime() >= deadline_) connection_->Abort();
  Export(/*requests_min=*/1);
  loop_->PostAfter(kExportTickInterval, [this] { Tick(); });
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
  parts_.transport->Dial(settings_.collector->Text(), kTimeout, *loop_,
                         std::bind_front(&SpanExporter::OnDialed, this));
}

void SpanExporter::OnDialed(absl::StatusOr<std::unique_ptr<Pipe>> pipe) {
  if (!pipe.ok()) return Finish(CountSpans(batch_), Message(pipe.status()));
  // This shared_ptr doesn't own `this`. That is safe because ~SpanExporter stops the loop on which
  // the connection calls its handler.
  const std::shared_ptr<Handler> handler(static_cast<Handler*>(this), [](Handler*) {});
  connection_ = std::make_shared<Connection>(
      parts_.runtime, *std::move(pipe), kExport, Connection::Limits{.message_bytes = 64 << 10},
      handler, settings_.collector->is_unix() ? "localhost" : settings_.collector->HostPort());
  connection_->Send(EncodeSpans(batch_, settings_, parts_.runtime->Random()));
  // Close only the sending side, then wait for the response.
  connection_->Close(absl::OkStatus());
  connection_->ReadOn(handle_);
}

void SpanExporter::OnEnd(const absl::Status& why) {
  const int64_t span_count = CountSpans(batch_);
  kvd::otlp::ExportTraceServiceResponse response;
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
