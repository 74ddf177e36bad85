// RpcClient's streams.
#include <grpcpp/generic/generic_stub.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <deque>
#include <mutex>
#include <thread>

#include "base/status.h"
#include "client/cpp/grpc_types.h"
#include "client/cpp/rpc_client.h"
#include "client/cpp/rpc_errors.h"
#include "client/cpp/rpc_state.h"

namespace kv::client {
namespace {

// StreamAndWait retries for at most this long before the first response.
constexpr auto kStreamStartTimeout = std::chrono::seconds(10);

// Whether the server responded to a Status call. "Permission denied" counts as a response, because
// etcd 3.6.5 allows the call only for root.
bool Answered(const absl::Status& status) {
  return status.ok() || absl::IsPermissionDenied(status);
}

}  // namespace

struct RpcClient::Stream::Call {
  enum Tag : int { kStarted, kRead, kWritten, kFinished };
  // gRPC returns a tag and never dereferences it. NOLINTNEXTLINE(performance-no-int-to-ptr)
  static void* TagOf(int tag) { return reinterpret_cast<void*>(static_cast<intptr_t>(tag)); }

  // Sends the next request if none is in flight.
  void WriteNext() {
    if (writing || writes_closed || queued_requests.empty()) return;
    writing = true;
    grpc::ByteBuffer buffer = ToBuffer(std::move(queued_requests.front()));
    queued_requests.pop_front();
    stream->Write(buffer, TagOf(kWritten));
  }

  std::shared_ptr<grpc::Channel> channel;
  grpc::ClientContext context;
  std::string token;
  grpc::CompletionQueue queue;
  std::unique_ptr<grpc::GenericClientAsyncReaderWriter> stream;
  grpc::ByteBuffer read;
  grpc::Status status;
  bool finished = false;
  std::atomic<bool> canceled = false;  // If set, an error is not the endpoint's fault.

  std::mutex mutex;  // Guards the fields below, and calls of Write.
  std::deque<std::string> queued_requests;
  bool writing = false;
  bool writes_closed = false;
};

// Starts the call at the current endpoint.
RpcClient::Stream::Stream(std::unique_ptr<Call> call, State* state, const char* path)
    : call_(std::move(call)), state_(state), endpoint_(state->current) {
  call_->token = state_->AddToken(&call_->context);
  call_->channel = state_->endpoints[endpoint_]->channel();
  call_->stream =
      grpc::GenericStub(call_->channel).PrepareCall(&call_->context, path, &call_->queue);
  call_->stream->StartCall(Call::TagOf(Call::kStarted));
  Await(Call::kStarted);
}

RpcClient::Stream::~Stream() {
  Cancel();
  if (!call_->finished) Finish().IgnoreError();
}

// Blocks until the operation `wanted` completes. Returns whether it succeeded.
bool RpcClient::Stream::Await(int wanted) {
  void* tag = nullptr;
  bool ok = false;
  while (call_->queue.Next(&tag, &ok)) {
    if (tag == Call::TagOf(wanted)) return ok;
    if (tag != Call::TagOf(Call::kWritten)) continue;
    std::lock_guard lock(call_->mutex);
    call_->writing = false;
    call_->WriteNext();
  }
  return false;
}

void RpcClient::Stream::Write(std::string request) {
  std::lock_guard lock(call_->mutex);
  call_->queued_requests.push_back(std::move(request));
  call_->WriteNext();
}

std::optional<std::string> RpcClient::Stream::Read() {
  call_->stream->Read(&call_->read, Call::TagOf(Call::kRead));
  if (!Await(Call::kRead)) return std::nullopt;
  return ToString(call_->read);
}

absl::Status RpcClient::Stream::Finish() {
  {
    std::lock_guard lock(call_->mutex);
    call_->writes_closed = true;
    call_->queued_requests.clear();
  }
  call_->finished = true;
  call_->stream->Finish(&call_->status, Call::TagOf(Call::kFinished));
  Await(Call::kFinished);
  call_->queue.Shutdown();
  Await(-1);  // No operation has this tag, so this drains the queue.
  if (!call_->status.ok() && !call_->canceled) state_->Leave(endpoint_, *call_->channel);
  const absl::Status status = ToStatus(call_->status, call_->context);
  if (state_->TokenIsStale(status)) state_->ForgetToken(call_->token);
  return state_->StatusFrom(status);
}

void RpcClient::Stream::Cancel() {
  call_->canceled = true;
  call_->context.TryCancel();
}

absl::StatusOr<std::unique_ptr<RpcClient::Stream>> RpcClient::OpenStream(
    const char* path, const std::vector<std::pair<std::string, std::string>>& metadata,
    const CallOptions& options) {
  // Send a Status call first, to find an endpoint that answers and to log in if necessary.
  CallResult<pb::StatusResponse> probe = CallAndWait(kStatus, pb::StatusRequest(), options);
  if (!Answered(probe.status)) return probe.status;
  auto call = std::make_unique<Stream::Call>();
  for (const auto& [name, value] : metadata) call->context.AddMetadata(name, value);
  return std::unique_ptr<Stream>(new Stream(std::move(call), state_.get(), path));
}

CallResult<RpcClient::Bytes> RpcClient::StreamBytesAndWait(
    const char* path, std::string request, const CallOptions& options,
    std::function<absl::Status(const std::string&)> each) {
  const Clock::time_point deadline = Clock::now() + Clamp(options.timeout);
  const Clock::time_point start_deadline =
      std::min<Clock::time_point>(deadline, Clock::now() + kStreamStartTimeout);
  std::string last_error;  // The error of the last attempt that was retried.
  const auto answer = [&last_error](absl::Status status, const std::string& endpoint) {
    if (absl::IsDeadlineExceeded(status) && !last_error.empty()) {
      status = absl::DeadlineExceededError("context deadline exceeded; last error: " + last_error);
    }
    status = WithOutcome(ErrorDetails::OUTCOME_NOT_APPLIED, std::move(status));
    const WriteOutcome outcome = status.ok() ? WriteOutcome::kDone : WriteOutcome::kNotDone;
    return CallResult<Bytes>{.status = std::move(status), .outcome = outcome, .endpoint = endpoint};
  };
  for (Clock::duration backoff = kBackoffMin;;
       backoff = std::min<Clock::duration>(2 * backoff, kBackoffMax)) {
    // Send a Status call first, to find an endpoint that answers and to log in if necessary.
    CallOptions remaining = options;
    remaining.timeout = absl::FromChrono(start_deadline - Clock::now());
    remaining.diagnose = false;  // StreamAndWait calls Options::diagnose itself.
    const CallResult<pb::StatusResponse> probe =
        CallAndWait(kStatus, pb::StatusRequest(), remaining);
    if (!Answered(probe.status)) return answer(probe.status, probe.endpoint);

    auto call = std::make_unique<Stream::Call>();
    call->context.set_deadline(WallTime(deadline));
    Stream stream(std::move(call), state_.get(), path);
    const std::string& endpoint = state_->endpoints[stream.endpoint_]->name();
    stream.call_->stream->WriteLast(ToBuffer(request), {},
                                    Stream::Call::TagOf(Stream::Call::kWritten));
    stream.Await(Stream::Call::kWritten);
    bool got_response = false;
    while (const std::optional<std::string> message = stream.Read()) {
      got_response = true;
      if (absl::Status error = each(*message); !error.ok()) return answer(error, endpoint);
    }
    const absl::Status status = stream.Finish();
    const bool should_retry =
        !got_response && Clock::now() < start_deadline && ClassifyError(Kind::kRead, status).retry;
    if (!should_retry) return answer(status, endpoint);
    last_error = Message(status);
    std::this_thread::sleep_until(std::min(start_deadline, Clock::now() + backoff));
  }
}

}  // namespace kv::client
