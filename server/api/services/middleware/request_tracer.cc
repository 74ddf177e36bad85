#include "server/api/services/middleware/request_tracer.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/log_fields.h"
#include "base/status.h"
#include "server/api/services/middleware/log_json.h"

namespace kv::api {

class RequestTracer::Trace final : public CallTrace {
 public:
  Trace(RequestTracer& tracer, const TracedMethod& method, const Call& call,
        const google::protobuf::Message& request, size_t bytes)
      : tracer_(tracer), method_(method), call_(call), request_bytes_(bytes) {
    sampled_ = tracer.parts_.spans != nullptr && tracer.parts_.spans->Sample(call.trace_parent);
    thread_local Operations operations;  // Reused to avoid an allocation for each call.
    operations.clear();
    if (method.list_operations != nullptr) method.list_operations(request, operations);
    audit_entry_ = tracer.parts_.audit->Begin(call.client(), method.method, request, operations);
    // An administrative change accesses no keys, but counts as a write. Only such calls, and the
    // stream that downloads a backup, have a text for the process log.
    writes_ = audit_entry_ && !audit_entry_->text.empty() && !method.streams;
    if (operations.empty()) return;
    const auto write = std::ranges::find_if(operations, &Operation::writes);
    writes_ = write != operations.end();
    key_ = (writes_ ? *write : operations.front()).key.substr(0, kActivityNameBytesMax);
  }

  void OnResponse(const absl::Status& status, std::string_view message,
                  absl::Duration took) override {
    const bool first = !responded_;
    responded_ = true;
    if (ActivityRecorder* activity = tracer_.parts_.activity) {
      using Kind = ActivityRecorder::Kind;
      activity->Count(writes_ ? Kind::kWrite : Kind::kRead, call_.client(), key_, first ? 1 : 0,
                      (first ? request_bytes_ : 0) + message.size());
    }
    if (sampled_) AddToSpan(status, message, took);
    if (!status.ok() && Message(status) == Error::kTooManyRequests.text) ReportRejection();
    if (!first) return;
    if (took >= RecentRejections::kLongWait && method_.method.name() == "Authenticate") {
      Report(RecentRejections::Kind::kDelayed, "password checks");
    }
    if (audit_entry_) {
      tracer_.parts_.audit->Finish(*audit_entry_, status,
                                   {method_.response_type, message, method_.streams});
    }
    if (took > tracer_.slow_threshold_ && method_.method.timed() && !method_.streams) {
      LogSlow(absl::StatusCodeToString(status.code()), message.size(), Millis(took));
    }
  }

 private:
  // Records a "too many requests" error, with the name of the limit that the client has hit.
  void ReportRejection() const {
    const std::string_view method = method_.method.full_name();
    const std::string limit = fmt::format("{}queued {} requests",
                                          method == "Lease/LeaseGrant" ? "leases or " : "", method);
    Report(RecentRejections::Kind::kRejected, limit);
  }

  void Report(RecentRejections::Kind kind, std::string_view limit) const {
    tracer_.parts_.metrics->ForClientPort()->rejections.Add(kind, limit, call_.client(),
                                                            tracer_.parts_.runtime->Uptime());
  }

  void AddToSpan(const absl::Status& status, std::string_view message, absl::Duration took) {
    sampled_bytes_ += message.size();
    // A stream's span stays open until the final status, which comes without a message.
    if (method_.streams && !message.empty()) return;
    sampled_ = false;
    tracer_.parts_.spans->Add({.parent = call_.trace_parent,
                               .method = method_.span_name,
                               .key = key_,
                               .address = call_.address,
                               .port = call_.port,
                               .request_bytes = request_bytes_,
                               .response_bytes = sampled_bytes_,
                               .status = status,
                               .phases = phases,
                               .took = took});
  }

  void LogSlow(const std::string& result, size_t response_bytes, float total_ms) const {
    tracer_.parts_.metrics->CountSlowRequest();
    uint64_t suppressed = 0;
    {
      const MutexLock lock(tracer_.mutex_);
      if (!tracer_.slow_log_limit_.Allow(tracer_.parts_.runtime->Uptime())) {
        ++tracer_.suppressed_;
        return;
      }
      suppressed = std::exchange(tracer_.suppressed_, 0);
    }
    const std::string_view method = method_.method.full_name();
    // Any time that no measured phase accounts for is reported as queueing.
    const float queue_ms = std::max(
        total_ms - phases.log_ms - phases.followers_ms - phases.apply_ms - phases.read_ms, 0.0F);
    std::string text = fmt::format(
        "slow request: method={} key={} user={} address={} port={} result={}", method,
        QuoteForLog(key_), QuoteForLog(call_.principal.user), call_.address, call_.port, result);
    std::string fields = fmt::format(R"("result":"{}"{}{})", result,
                                     ClientFields(call_.client(), method), BytesField("key", key_));
    for (const auto& [name, time] : {std::pair{"total", total_ms},
                                     {"queue", queue_ms},
                                     {"log", phases.log_ms},
                                     {"followers", phases.followers_ms},
                                     {"apply", phases.apply_ms},
                                     {"read", phases.read_ms}}) {
      text += fmt::format(" {}={:.1f}ms", name, time);
      fields += fmt::format(R"(,"{}_ms":{:.1f})", name, time);
    }
    text += fmt::format(" request_bytes={} response_bytes={}", request_bytes_, response_bytes);
    if (suppressed > 0)
      text += fmt::format("; {} earlier slow requests were not logged", suppressed);
    fields += fmt::format(R"(,"request_bytes":{},"response_bytes":{},"suppressed":{})",
                          request_bytes_, response_bytes, suppressed);
    WarnWithFields(text, fields);
    if (tracer_.parts_.activity != nullptr) KeepSlow(result, total_ms, queue_ms);
  }

  void KeepSlow(const std::string& result, float total_ms, float queue_ms) const {
    kvd::v1::SlowRequest slow;
    slow.set_time_ms(absl::ToUnixMillis(tracer_.parts_.now()));
    *slow.mutable_client() = ToWire(call_.client());
    slow.set_method(std::string(method_.method.full_name()));
    slow.set_key(key_);
    slow.set_result(result);
    slow.set_total_ms(total_ms);
    slow.set_queue_ms(queue_ms);
    slow.set_log_ms(phases.log_ms);
    slow.set_followers_ms(phases.followers_ms);
    slow.set_apply_ms(phases.apply_ms);
    slow.set_read_ms(phases.read_ms);
    tracer_.parts_.activity->AddSlowRequest(std::move(slow));
  }

  RequestTracer& tracer_;
  const TracedMethod& method_;
  const Call& call_;
  const size_t request_bytes_;
  std::unique_ptr<AuditLog::Entry> audit_entry_;
  bool writes_ = false;
  bool responded_ = false;
  bool sampled_ = false;      // The request has a span that has not ended.
  size_t sampled_bytes_ = 0;  // The size of the responses in that span.
  // The first key that the request writes or, if there is none, the first that it reads. Truncated
  // to kActivityNameBytesMax.
  std::string key_;
};

std::unique_ptr<CallTrace> RequestTracer::Begin(const TracedMethod& method, const Call& call,
                                                const google::protobuf::Message& request,
                                                size_t bytes) {
  return std::make_unique<Trace>(*this, method, call, request, bytes);
}

}  // namespace kv::api
