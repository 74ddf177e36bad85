// RpcClient's unary calls, with their retries and failover.
#include <fmt/format.h>
#include <grpcpp/alarm.h>
#include <grpcpp/generic/generic_stub.h>

#include <algorithm>
#include <array>
#include <chrono>
#include <mutex>
#include <optional>
#include <random>
#include <utility>

#include "absl/strings/escaping.h"
#include "base/status.h"
#include "base/status_tag.h"
#include "client/cpp/grpc_types.h"
#include "client/cpp/native_methods.h"
#include "client/cpp/rpc_client.h"
#include "client/cpp/rpc_errors.h"
#include "client/cpp/rpc_state.h"
#include "client/cpp/tls_channel.h"
#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

constexpr StatusTag kUnreachableTag{"kvd/unreachable"};
constexpr StatusTag kTlsRejectionTag{"kvd/tls-rejection"};
constexpr StatusTag kSessionRefusedTag{"kvd/session-refused"};
// An attempt of a write gets enough extra time for a link of 100 kB/s, since a retry would have to
// send the value again.
constexpr absl::Duration kUploadTimePerByte = absl::Microseconds(10);

// Returns a random part of `limit`, so that clients that failed together don't retry together.
Clock::duration Jittered(Clock::duration limit) {
  thread_local std::minstd_rand random(std::random_device{}());
  return Clock::duration(std::uniform_int_distribution<Clock::rep>(0, limit.count())(random));
}

// Appends `write_id` to an encoded request. The field has the same number in all kvd.v1 writes.
grpc::ByteBuffer WithIdentity(const grpc::Slice& request, const kvd::v1::WriteId& id) {
  kvd::v1::PutRequest suffix;
  *suffix.mutable_write_id() = id;
  const std::array slices = {request, grpc::Slice(suffix.SerializeAsString())};
  return {slices.data(), slices.size()};
}

}  // namespace

std::optional<std::string> WhyUnreachable(const absl::Status& error) {
  return kUnreachableTag.SubjectOf(error);
}

bool IsTlsRejection(const absl::Status& error) { return kTlsRejectionTag.IsOn(error); }

bool IsSessionRefused(const absl::Status& error) { return kSessionRefusedTag.IsOn(error); }

// One call, including all its retries. Owned by the pending gRPC callbacks.
class RpcClient::Attempts : public std::enable_shared_from_this<RpcClient::Attempts> {
 public:
  Attempts(State* state, const char* path, Kind kind, std::string request,
           const CallOptions& options, Done<Bytes> done)
      : state_(state),
        path_(path),
        kind_(kind),
        request_(ToSlice(std::move(request))),
        deadline_(Clock::now() + Clamp(options.timeout)),
        attempt_timeout_(options.attempt_timeout),
        dial_deadline_(Clock::now() + Clamp(state->options.dial_timeout)),
        reasons_(state->endpoints.size()),
        maybe_tls_rejected_(state->endpoints.size()),
        done_(std::move(done)) {
    std::lock_guard lock(state_->mutex);
    ++state_->calls;
  }

  // Releases the channel, which `sent_` references too, before waking ~RpcClient. Otherwise this
  // gRPC thread could release the last reference to the channel, which deadlocks.
  ~Attempts() {
    sent_.reset();
    channel_.reset();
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
    channel_ = endpoint().channel();
    if (kind_ != Kind::kRead && !Connected()) return Probe();
    Proceed();
  }

 private:
  Endpoint& endpoint() { return *state_->endpoints[endpoint_index_]; }

  bool Connected() { return IsConnected(*channel_); }

  // Sends the request, unless it needs a token or a session first.
  void Proceed() {
    if (NeedsToken()) return Authenticate();
    if (kind_ == Kind::kIdentifiedWrite && !write_id_) {
      write_id_ = state_->TakeSession();
      if (!write_id_) return OpenSession();
    }
    Send();
  }

  bool NeedsToken() {
    if (state_->options.user.empty()) return false;
    std::lock_guard lock(state_->mutex);
    return state_->token.empty() && !state_->authentication_off;
  }

  // Connects by sending a Status request ahead of a write. It takes a call to do this, because gRPC
  // reports why a connection failed only in the status of a call. Even an error response is enough.
  void Probe() {
    Run(kStatus.path, ToBuffer(""),
        std::min(AttemptDeadline(), Clock::now() + Clamp(state_->options.dial_timeout)),
        [this](const absl::Status& status) {
          if (Connected()) {
            dial_deadline_ = Clock::now() + Clamp(state_->options.dial_timeout);
            return Proceed();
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
              return Reject(valid);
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
          } else if (Classify(Kind::kRead, status).retry) {
            if (state_->options.reconnects) ExtendAttemptsAfter(status);
            return NotConnected(status);
          } else {
            return Reject(status);
          }
          Try();
        });
  }

  // An unused session does no harm, so opening one is retried like a read.
  void OpenSession() {
    Run(kOpenSession.path, ToBuffer(""), AttemptDeadline(), [this](const absl::Status& status) {
      kvd::v1::OpenSessionResponse response;
      if (status.ok() && response.ParseFromString(ToString(sent_->response))) {
        write_id_.emplace().set_session(response.session());
        write_id_->set_sequence(1);
        return Try();
      }
      if (RenewsToken(status)) return Try();
      if (Classify(Kind::kRead, status).retry ||
          ReasonOf(status) == ErrorDetails::REASON_OVERLOADED) {
        return Retry(status);
      }
      Reject(kSessionRefusedTag.AddTo(
          status.ok() ? absl::InternalError("cannot parse the server's response") : status));
    });
  }

  void Send() {
    const grpc::ByteBuffer request =
        write_id_ ? WithIdentity(request_, *write_id_) : grpc::ByteBuffer(&request_, 1);
    Run(path_, request, AttemptDeadline(), [this](const absl::Status& status) {
      if (status.ok()) {
        state_->current.store(endpoint_index_);
        state_->has_succeeded = true;
        // Even a member without a leader reports its status.
        if (std::string_view(path_) != kStatus.path) endpoint().NoteSuccess();
        return Finish(absl::OkStatus(), WriteOutcome::kDone);
      }
      if (RenewsToken(status)) return Try();
      if (SessionIsGone(status)) return LoseSession();
      const RetryDecision decision = Classify(kind_, status);
      const bool is_unknown = decision.outcome == WriteOutcome::kUnknown;
      if (decision.retry) {
        in_doubt_ = in_doubt_ || is_unknown;
        return Retry(status);
      }
      if (!is_unknown) return Reject(state_->StatusFrom(status));
      state_->Leave(endpoint_index_, *channel_);
      Finish(status, WriteOutcome::kUnknown);
    });
  }

  RetryDecision Classify(Kind kind, const absl::Status& error) {
    RetryDecision decision = ClassifyError(kind, state_->StatusFrom(error));
    if (kind == Kind::kRead && state_->options.reconnects && IsStreamReset(error)) {
      const std::lock_guard lock(mutex_);
      decision.retry = !canceled_;
    }
    return decision;
  }

  // If the server has rejected a token that may be stale, drops that token and returns true.
  bool RenewsToken(const absl::Status& error) {
    if (!state_->TokenIsStale(error) || std::exchange(renewed_token_, true)) return false;
    state_->ForgetToken(sent_->token);
    return true;
  }

  bool SessionIsGone(const absl::Status& error) const {
    if (!write_id_) return false;
    // The cluster that opened the session may since have been replaced with etcd.
    const bool is_replaced = absl::IsUnimplemented(error) && write_id_->sequence() > 1;
    return is_replaced || ReasonOf(error) == ErrorDetails::REASON_SESSION_EXPIRED;
  }

  // Continues in another session, unless that could apply the write a second time.
  void LoseSession() {
    write_id_.reset();
    if (!in_doubt_) return Try();
    Finish(absl::UnavailableError("the write got no response, and its session has since expired, "
                                  "for example because the cluster was restored"),
           WriteOutcome::kUnknown);
  }

  // Handles an error that changed nothing, and that a retry is unlikely to fix. It ends the call
  // unless an earlier attempt is in doubt, because only a final result can settle that.
  void Reject(const absl::Status& error) {
    if (in_doubt_ && !DetailsOf(error).is_final()) return Retry(error);
    Finish(error, WriteOutcome::kNotDone);
  }

  void Retry(const absl::Status& error) {
    ExtendAttemptsAfter(error);
    if (absl::IsUnavailable(error) && !Connected()) return NotConnected(error);
    NoteFailure(error);
    Next();
  }

  // Allows more time after a timeout, because a slow request is more likely than two hung servers.
  void ExtendAttemptsAfter(const absl::Status& error) {
    if (!absl::IsDeadlineExceeded(error)) return;
    attempt_timeout_ = state_->options.reconnects ? 2 * attempt_timeout_ : absl::InfiniteDuration();
  }

  Clock::time_point AttemptDeadline() const {
    if (kind_ == Kind::kWrite) return deadline_;
    absl::Duration timeout = attempt_timeout_;
    if (write_id_) timeout += kUploadTimePerByte * static_cast<int64_t>(request_.size());
    return std::min(deadline_, Clock::now() + Clamp(timeout));
  }

  // Records why the current endpoint failed, for the error message of the call.
  void NoteFailure(const absl::Status& status) {
    const bool closed = IsClosedByServer(status);
    maybe_tls_rejected_[endpoint_index_] = endpoint().tls() && (closed || IsTlsAlert(status));
    if (absl::IsDeadlineExceeded(status) && !Connected()) {
      // IsConnected starts a connection attempt. Start them all now, so that the DNS lookups of the
      // endpoints run in parallel.
      for (const auto& each : state_->endpoints) IsConnected(*each->channel());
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
    const bool keeps_trying = state_->options.wait_for_ready || in_doubt_;
    if (refused && all_tried && Clock::now() >= dial_deadline_ && !keeps_trying) {
      state_->FailOverFrom(endpoint_index_);
      return Finish(Unreachable(), WriteOutcome::kNotDone);
    }
    Next();
  }

  // Tries the next endpoint. Pauses after each round over all endpoints.
  void Next() {
    state_->Leave(endpoint_index_, *channel_);
    renewed_token_ = false;  // Even a new token can expire during a long outage.
    endpoint_index_ = (endpoint_index_ + 1) % state_->endpoints.size();
    ++tried_;
    if (tried_ < state_->endpoints.size()) return Try();
    tried_ = 0;
    auto when = std::min(deadline_, Clock::now() + Jittered(backoff_));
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

  // Fails the call with DeadlineExceeded.
  void GiveUp() {
    FindTlsRejections();
    std::string last = reasons_[endpoint_index_];
    for (const std::string& reason : reasons_) {
      if (last.empty()) last = reason;
    }
    Finish(absl::DeadlineExceededError(last.empty()
                                           ? "context deadline exceeded"
                                           : "context deadline exceeded; last error: " + last),
           in_doubt_ ? WriteOutcome::kUnknown : WriteOutcome::kNotDone);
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
    grpc::GenericStub(channel_).UnaryCall(
        &sent_->context, path, grpc::StubOptions(), &sent_->request, &sent_->response,
        [self = shared_from_this(), then](const grpc::Status& status) {
          then(ToStatus(status, self->sent_->context));
        });
  }

  void Finish(absl::Status status, WriteOutcome outcome) {
    // An attempt in doubt can't outlive the session's next write, so the session is safe to reuse.
    if (write_id_) state_->ReturnSession(*std::move(write_id_));
    CallResult<Bytes> answer;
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
    if (answer.ok()) answer.response = std::make_shared<grpc::ByteBuffer>(sent_->response);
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
  const grpc::Slice request_;
  const Clock::time_point deadline_;

  // Only one callback at a time uses these fields.
  absl::Duration attempt_timeout_;
  Clock::time_point dial_deadline_;
  size_t endpoint_index_ = 0;               // The endpoint in use.
  std::shared_ptr<grpc::Channel> channel_;  // Its channel when the attempt began.
  size_t tried_ = 0;                        // Endpoints tried in this round.
  Clock::duration backoff_ = kBackoffMin;
  std::optional<kvd::v1::WriteId> write_id_;
  bool in_doubt_ = false;  // Whether an earlier attempt with `write_id_` may take effect.
  bool renewed_token_ = false;
  bool tls_rejected_ = false;
  bool send_password_ = false;            // Whether the next request carries the password.
  std::vector<std::string> reasons_;      // The last error of each endpoint.
  std::vector<bool> maybe_tls_rejected_;  // Per endpoint: the error may be a failed TLS handshake.
  std::unique_ptr<grpc::Alarm> alarm_;
  Done<Bytes> done_;

  // Guards the fields below. Only the running callback changes `sent_`, so it may read it unlocked.
  std::mutex mutex_;
  std::shared_ptr<Sent> sent_;
  bool canceled_ = false;
};

void RpcClient::CallBytes(const char* path, Kind kind, std::string request,
                          const CallOptions& options, Done<Bytes> done) {
  std::make_shared<Attempts>(state_.get(), path, kind, std::move(request), options, std::move(done))
      ->Begin(state_->current);
}

CallResult<RpcClient::Bytes> RpcClient::HedgeBytesAndWait(const char* path,
                                                          const std::string& request,
                                                          const CallOptions& options) {
  const absl::Duration timeout = options.timeout;
  struct Race {
    std::once_flag decided;
    std::promise<CallResult<Bytes>> answer;
  };
  const auto race = std::make_shared<Race>();  // The slower calls outlive this function.
  std::future<CallResult<Bytes>> future = race->answer.get_future();
  const Clock::time_point deadline = Clock::now() + Clamp(timeout);
  const size_t first = state_->current, count = state_->endpoints.size();
  std::vector<std::shared_ptr<Attempts>> calls;
  for (size_t i = 0; i < count; ++i) {
    // Every call fails over to the other endpoints on its own. So if the first call fails, no
    // endpoint could serve it, and its error is the result. Errors of later calls are ignored.
    const auto done = [race, i](CallResult<Bytes> answer) {
      if (answer.ok() || i == 0) {
        std::call_once(race->decided, [&] { race->answer.set_value(std::move(answer)); });
      }
    };
    CallOptions remaining{.timeout = absl::FromChrono(deadline - Clock::now())};
    // Only a timeout replaces a hung connection, and there may be no other endpoint to hedge with.
    if (state_->options.reconnects) remaining.attempt_timeout = options.attempt_timeout;
    calls.push_back(
        std::make_shared<Attempts>(state_.get(), path, Kind::kRead, request, remaining, done));
    calls.back()->Begin((first + i) % count);
    if (future.wait_for(Clamp(timeout / static_cast<int64_t>(count))) ==
        std::future_status::ready) {
      break;
    }
  }
  CallResult<Bytes> answer = Await(std::move(future));
  for (const auto& call : calls) call->Cancel();
  if (!answer.ok()) state_->FailOverFrom(first);
  return answer;
}

}  // namespace kv::client
