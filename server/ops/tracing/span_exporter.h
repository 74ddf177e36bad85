// Sends the spans of sampled requests to an OpenTelemetry collector, with OTLP over gRPC. Each
// request becomes one span, with a child for each of its phases. docs/operate/monitoring.md#tracing
// lists the attributes.
//
// Requests wait in a bounded queue, from which a dedicated loop exports one batch at a time. Each
// batch is a single call on a new Connection and is never retried, so a slow or unreachable
// collector only causes dropped spans, which the metrics count. Thread-safe.
#pragma once

#include <atomic>
#include <functional>
#include <future>
#include <memory>
#include <optional>
#include <vector>

#include "base/log_limit.h"
#include "base/runtime/actor.h"
#include "server/api/admin/metrics.h"
#include "server/api/rpc/span_sink.h"
#include "server/ops/tracing/settings.h"
#include "server/replica/peers/connection.h"

namespace kv::tracing {

class SpanExporter final : public api::SpanSink, private Connection::Handler {
 public:
  struct Parts {  // The runtime and the metrics must outlive the exporter.
    Runtime* runtime = nullptr;
    api::Metrics* metrics = nullptr;
    std::unique_ptr<Transport> transport;
    std::function<absl::Time()> now;  // The wall clock, with microsecond resolution or better.
  };
  SpanExporter(Parts parts, Settings settings);  // `settings.collector` must be set.

  bool Sample(const api::TraceParent& parent) override;
  void Add(api::SampledRequest request) override;
  // Exports the remaining spans. Blocks for one second at most. Call it once, after the last Add.
  void Drain();

 private:
  Task<> ExportPeriodically();
  // Starts an export, unless one is running or fewer than `requests_min` requests are queued.
  void Export(size_t requests_min);
  void OnDialed(absl::StatusOr<std::unique_ptr<Pipe>> pipe);
  void OnMessage(std::string message) override { response_ = std::move(message); }
  void OnEnd(const absl::Status& why) override;
  void Finish(int64_t dropped, std::string_view reason);

  const Parts parts_;
  const Settings settings_;
  std::atomic<uint64_t> draw_ = parts_.runtime->Random();
  Mutex mutex_;
  std::vector<api::SampledRequest> queue_ ABSL_GUARDED_BY(mutex_);

  // Only the loop uses the next seven fields.
  std::vector<api::SampledRequest> batch_;  // The requests being exported, if any.
  absl::Duration deadline_;
  std::shared_ptr<Connection> connection_;
  std::optional<std::string> response_;
  bool failing_ = false;  // The last export has failed, so the next one waits for a tick.
  LogLimit warnings_ = {.interval = absl::Minutes(1)};
  std::optional<std::promise<void>> drained_;  // Set while Drain waits.

  Actor actor_{parts_.runtime->NewLoop("traces")};
};

}  // namespace kv::tracing
