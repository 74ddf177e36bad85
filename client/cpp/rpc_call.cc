// RpcClient's unary calls, with their retries and failover.
#include <fmt/format.h>
#include <grpcpp/alarm.h>

#include <algorithm>
#include <chrono>
#include <mutex>
#include <utility>

#include "absl/strings/escaping.h"
#include "base/status.h"
#include "base/status_tag.h"
#include "client/cpp/grpc_types.h"
#include "client/cpp/rpc_client.h"
#include "client/cpp/rpc_errors.h"
#include "client/cpp/rpc_state.h"
#include "client/cpp/tls_channel.h"
#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

constexpr StatusTag kUnreachableTag{"kvd/unreachable"};
constexpr StatusTag kTlsRejectionTag{"kvd/tls-rejection"};

}  // namespace

std::optional<std::string> WhyUnreachable(const absl::Status& error) {
  return kUnreachableTag.SubjectOf(error);
}

bool IsTlsRejection(const absl::Status& error) { return kTlsRejectionTag.IsOn(error); }

// One call, including all its retries. Owned by the pending gRPC callbacks.
class RpcClient::Attempts : public std::enable_shared_from_this<RpcClient::Attempts> {
 public:
  Attempts(State* state, const char* path, Kind kind, std::string request,
           const CallOptions& options, Done<std::string> done)
      : state_(state),
        path_(path),
        kind_(kind),
        request_(ToBuffer(request)),
        attempt_timeout_(Clamp(options.attempt_timeout)),
        deadline_(Clock::now() + Clamp(options.timeout)),
        dial_deadline_(Clock::now() + Clamp(state->options.dial_timeout)),
        reasons_(state->endpoints.size()),
        maybe_tls_rejected_(state->endpoints.size()),
        done_(std::move(done)) {
    std::lock_guard lock(state_->mutex);
    ++state_->calls;
  }

  // Destroys `sent_`, which references the channel, before waking ~RpcClient. Otherwise this gRPC
  // thread could release the last reference to the channel, which deadlocks.
  ~Attempts() {
    sent_.reset();
    alarm_.reset();
    std::lock_guard lock(state_->mutex);
    if (--state_->calls == 0) state_->drained.notify_all();
  }

  void Begin(size_t endpoint) {
    endpoint_index_ = endpoint;
    Try();
  }

  // Makes the current attempt and each later one fail with Cancelled. Any thread may call it.
  void Cancel() {
    std::unique_lock lock(mutex_);
    canceled_ = true;
    const std::shared_ptr<Sent> sent = sent_;
    lock.unlock();  // TryCancel may run the callback, which locks the mutex, on this thread.
    if (sent != nullptr) sent->context.TryCancel();
  }

  void Try() {
    if (Clock::now() >= deadline_) return GiveUp();
    endpoint().Refresh();
    if (kind_ == Kind::kWrite && !endpoint().Connected()) return Probe();
    if (NeedsToken()) return Authenticate();
    Send();
  }

 private:
  Endpoint& endpoint() { return *state_->endpoints[endpoint_index_]; }

  bool NeedsToken() {
    if (state_->options.user.empty()) return false;
    std::lock_guard lock(state_->mutex);
    return state_->token.empty() && !state_->authentication_off;
  }

  // Connects by sending a Status request ahead of a write. It takes a call to do this, because gRPC
  // reports why a connection failed only in the status of a call. Even an error response is enough.
  void Probe() {
    Run(kStatus.path, ToBuffer(""),
        std::min(deadline_, Clock::now() + Clamp(state_->options.dial_timeout)),
        [this](const absl::Status& status) {
          if (endpoint().Connected()) {
            dial_deadline_ = Clock::now() + Clamp(state_->options.dial_timeout);
            if (NeedsToken()) return Authenticate();
            return Send();
          }
          NotConnected(status);
        });
  }

  void Authenticate() {
    pb::AuthenticateRequest request;
    request.set_name(state_->options.user);
    request.set_password(state_->RereadPassword());
    Run(kAuthenticate.path, ToBuffer(request.SerializeAsString()), AttemptDeadline(),
        [this](const absl::Status& status) {
          pb::AuthenticateResponse response;
          if (status.ok() && response.ParseFromString(ToString(sent_->response))) {
            if (absl::Status valid = CheckToken(response.token()); !valid.ok()) {
              return Finish(std::move(valid), WriteOutcome::kNotDone);
            }
            std::lock_guard lock(state_->mutex);
            state_->token = response.token();
          } else if (ReasonOf(status) == ErrorDetails::REASON_AUTH_NOT_ENABLED) {
            std::lock_guard lock(state_->mutex);
            state_->authentication_off = true;
          } else if (ReasonOf(status) == ErrorDetails::REASON_NO_MEMBER &&
                     std::string_view(path_).starts_with("/kvd.v1.Admin/")) {
            // A process that is not a member issues no tokens, so send the password itself.
            send_password_ = true;
            return Send();
          } else if (ClassifyError(Kind::kRead, state_->StatusFrom(status)).retry) {
            return NotConnected(status);
          } else {
            return Finish(status, WriteOutcome::kNotDone);
          }
          Try();
        });
  }

  void Send() {
    Run(path_, request_, AttemptDeadline(), [this](const absl::Status& status) {
      if (status.ok()) {
        state_->current.store(endpoint_index_);
        state_->has_succeeded = true;
        return Finish(absl::OkStatus(), WriteOutcome::kDone);
      }
      const RetryDecision decision = ClassifyError(kind_, state_->StatusFrom(status));
      if (state_->TokenIsStale(status) && !renewed_token_) {
        renewed_token_ = true;
        state_->ForgetToken(sent_->token);
        return Try();
      }
      if (decision.retry) {
        // After a timeout, give the retry all the remaining time, because a slow request is more
        // likely than two hung servers.
        if (absl::IsDeadlineExceeded(status)) timed_out_once_ = true;
        if (absl::IsUnavailable(status) && !endpoint().Connected()) {
          return NotConnected(status);
        }
        NoteFailure(status);
        return Next();
      }
      if (decision.outcome == WriteOutcome::kUnknown) state_->FailOverFrom(endpoint_index_);
      Finish(status, decision.outcome);
    });
  }

  Clock::time_point AttemptDeadline() const {
    if (kind_ == Kind::kWrite || timed_out_once_) return deadline_;
    return std::min(deadline_, Clock::now() + attempt_timeout_);
  }

  // Records why the current endpoint failed, for the error message of the call.
  void NoteFailure(const absl::Status& status) {
    const bool closed = IsClosedByServer(status);
    maybe_tls_rejected_[endpoint_index_] = endpoint().tls() && (closed || IsTlsAlert(status));
    if (absl::IsDeadlineExceeded(status) && !endpoint().Connected()) {
      // Connected() starts a connection attempt. Start them all now, so that the DNS lookups of the
      // endpoints run in parallel.
      for (const auto& each : state_->endpoints) each->Connected();
      if (endpoint().has_host_name()) {  // gRPC doesn't say which step timed out.
        reasons_[endpoint_index_] = "the DNS lookup or the connection timed out";
        return;
      }
    }
    if (ExtractCertificateError(std::string(Message(status)))) tls_rejected_ = true;
    if (!closed || state_->has_succeeded) {
      reasons_[endpoint_index_] = Reason(status);
      return;
    }
    // Suggest a TLS mismatch, because the server closes the connection if only one side uses TLS.
    reasons_[endpoint_index_] = fmt::format(
        "the server closed the connection; if it {} TLS, prefix the endpoint with {}",
        endpoint().tls() ? "does not use" : "uses", endpoint().tls() ? "http://" : "https://");
  }

  // Adds TLS handshake errors to `reasons_`. This is slow, so it runs only when the call fails.
  void FindTlsRejections() {
    // Allow 5 s for the handshake, in case the server is busy. After any successful call, allow
    // only 1 s, because the client may by then hold a lease that it must renew in time.
    const std::chrono::seconds timeout(state_->has_succeeded ? 1 : 5);
    for (size_t i = 0; i < reasons_.size(); ++i) {
      if (!maybe_tls_rejected_[i]) continue;
      if (auto why = state_->endpoints[i]->WhyRejected(timeout)) {
        reasons_[i] = *std::move(why);
        tls_rejected_ = true;
      }
    }
  }

  // Handles a failure to reach the current endpoint, by trying the next one or by giving up.
  void NotConnected(const absl::Status& status) {
    // Keep an earlier reason if this attempt only timed out.
    if (reasons_[endpoint_index_].empty() || absl::IsUnavailable(status)) {
      NoteFailure(status);
    }
    // Give up early only if connections are refused. A slow server gets the whole timeout.
    bool refused = absl::IsUnavailable(status);
    bool all_tried = tried_ + 1 >= state_->endpoints.size();
    if (refused && all_tried && Clock::now() >= dial_deadline_ && !state_->options.wait_for_ready) {
      state_->FailOverFrom(endpoint_index_);
      return Finish(Unreachable(), WriteOutcome::kNotDone);
    }
    Next();
  }

  // Tries the next endpoint. Pauses after each round over all endpoints.
  void Next() {
    state_->FailOverFrom(endpoint_index_);
    endpoint_index_ = (endpoint_index_ + 1) % state_->endpoints.size();
    ++tried_;
    if (tried_ < state_->endpoints.size()) return Try();
    tried_ = 0;
    auto when = std::min(deadline_, Clock::now() + backoff_);
    backoff_ = std::min<Clock::duration>(backoff_ * 2, kBackoffMax);
    // The callback resets `self` to break the reference cycle this -> alarm_ -> callback -> this.
    // grpc::Alarm keeps its callback even after it has fired.
    auto self = std::make_shared<std::shared_ptr<Attempts>>(shared_from_this());
    alarm_ = std::make_unique<grpc::Alarm>();
    alarm_->Set(WallTime(when), [self](bool) { std::exchange(*self, nullptr)->Try(); });
  }

  absl::Status Unreachable() {
    FindTlsRejections();
    std::string text = "cannot reach any endpoint: ";
    for (size_t i = 0; i < reasons_.size(); ++i) {
      if (i > 0) text += "; ";
      if (reasons_[i].empty()) reasons_[i] = "not tried before the timeout";
      text += state_->endpoints[i]->name() + ": " + reasons_[i];
    }
    const absl::Status error =
        kUnreachableTag.AddTo(absl::UnavailableError(text), reasons_.front());
    return tls_rejected_ ? kTlsRejectionTag.AddTo(error) : error;
  }

  // Fails the call with DeadlineExceeded. The outcome is kNotDone, as no attempt is in flight.
  void GiveUp() {
    FindTlsRejections();
    std::string last = reasons_[endpoint_index_];
    for (const std::string& reason : reasons_) {
      if (last.empty()) last = reason;
    }
    Finish(absl::DeadlineExceededError(last.empty()
                                           ? "context deadline exceeded"
                                           : "context deadline exceeded; last error: " + last),
           WriteOutcome::kNotDone);
  }

  // Sends one RPC to the current endpoint and passes its status to `then`. If the call has been
  // canceled, finishes it instead.
  template <typename Then>
  void Run(const char* path, const grpc::ByteBuffer& request, Clock::time_point deadline,
           Then then) {
    std::unique_lock lock(mutex_);
    std::shared_ptr<Sent> before = std::exchange(sent_, std::make_shared<Sent>());
    const bool canceled = canceled_;
    lock.unlock();
    before.reset();
    if (canceled) return Finish(absl::CancelledError("canceled"), WriteOutcome::kNotDone);
    sent_->context.set_deadline(WallTime(deadline));
    sent_->token = state_->AddToken(&sent_->context);
    if (send_password_) {
      send_password_ = false;
      const std::string credentials = state_->options.user + ":" + state_->RereadPassword();
      sent_->context.AddMetadata("authorization", "Basic " + absl::Base64Escape(credentials));
    }
    sent_->request = request;
    endpoint().stub().UnaryCall(&sent_->context, path, grpc::StubOptions(), &sent_->request,
                                &sent_->response,
                                [self = shared_from_this(), then](const grpc::Status& status) {
                                  then(ToStatus(status, self->sent_->context));
                                });
  }

  void Finish(absl::Status status, WriteOutcome outcome) {
    CallResult<std::string> answer;
    const std::string& why = state_->options.missing_credentials_message;
    if (outcome == WriteOutcome::kNotDone) {
      status = WithOutcome(ErrorDetails::OUTCOME_NOT_APPLIED, std::move(status));
    } else if (DetailsOf(status).outcome() != ErrorDetails::OUTCOME_APPLIED) {
      status = WithOutcome(ErrorDetails::OUTCOME_UNKNOWN, std::move(status));
    }
    const bool explain = !why.empty() && Message(status) == api::Error::kUserEmpty.text;
    answer.status = explain ? Annotate(status, "{}", why) : std::move(status);
    answer.outcome = outcome;
    answer.endpoint = endpoint().name();
    if (answer.ok()) answer.response = ToString(sent_->response);
    std::move(done_)(std::move(answer));
  }

  // The objects that gRPC uses during an attempt.
  struct Sent {
    grpc::ClientContext context;
    std::string token;
    grpc::ByteBuffer request;
    grpc::ByteBuffer response;
  };

  // These fields are constant after construction.
  State* const state_;
  const char* const path_;
  const Kind kind_;
  const grpc::ByteBuffer request_;
  const std::chrono::nanoseconds attempt_timeout_;
  const Clock::time_point deadline_;

  // Only one callback at a time uses these fields.
  Clock::time_point dial_deadline_;
  size_t endpoint_index_ = 0;  // The endpoint in use.
  size_t tried_ = 0;           // Endpoints tried in this round.
  Clock::duration backoff_ = kBackoffMin;
  bool timed_out_once_ = false;  // If set, later attempts get all the remaining time.
  bool renewed_token_ = false;
  bool tls_rejected_ = false;
  bool send_password_ = false;            // Whether the next request carries the password.
  std::vector<std::string> reasons_;      // The last error of each endpoint.
  std::vector<bool> maybe_tls_rejected_;  // Per endpoint: the error may be a failed TLS handshake.
  std::unique_ptr<grpc::Alarm> alarm_;
  Done<std::string> done_;

  // Guards the fields below. Only the running callback changes `sent_`, so it may read it unlocked.
  std::mutex mutex_;
  std::shared_ptr<Sent> sent_;
  bool canceled_ = false;
};

void RpcClient::CallBytes(const char* path, Kind kind, std::string request,
                          const CallOptions& options, Done<std::string> done) {
  std::make_shared<Attempts>(state_.get(), path, kind, std::move(request), options, std::move(done))
      ->Begin(state_->current);
}

CallResult<std::string> RpcClient::HedgeBytesAndWait(const char* path, const std::string& request,
                                                     absl::Duration timeout) {
  struct Race {
    std::once_flag decided;
    std::promise<CallResult<std::string>> answer;
  };
  const auto race = std::make_shared<Race>();  // The slower calls outlive this function.
  std::future<CallResult<std::string>> future = race->answer.get_future();
  const Clock::time_point deadline = Clock::now() + Clamp(timeout);
  const size_t first = state_->current, count = state_->endpoints.size();
  std::vector<std::shared_ptr<Attempts>> calls;
  for (size_t i = 0; i < count; ++i) {
    // Every call fails over to the other endpoints on its own. So if the first call fails, no
    // endpoint could serve it, and its error is the result. Errors of later calls are ignored.
    const auto done = [race, i](CallResult<std::string> answer) {
      if (answer.ok() || i == 0) {
        std::call_once(race->decided, [&] { race->answer.set_value(std::move(answer)); });
      }
    };
    const CallOptions remaining{.timeout = absl::FromChrono(deadline - Clock::now())};
    calls.push_back(
        std::make_shared<Attempts>(state_.get(), path, Kind::kRead, request, remaining, done));
    calls.back()->Begin((first + i) % count);
    if (future.wait_for(Clamp(timeout / static_cast<int64_t>(count))) ==
        std::future_status::ready) {
      break;
    }
  }
  CallResult<std::string> answer = future.get();
  for (const auto& call : calls) call->Cancel();
  if (!answer.ok()) state_->FailOverFrom(first);
  CloseOldChannels();
  return answer;
}

}  // namespace kv::client
