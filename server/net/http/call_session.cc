#include "server/net/http/call_session.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "absl/strings/match.h"
#include "base/check.h"
#include "base/status.h"
#include "base/status_tag.h"
#include "base/text.h"
#include "base/x509/names.h"
#include "proto/error_details.h"
#include "server/net/http/loop.h"
#include "server/net/http/plain_http.h"
#include "storage/disk/disk_error.h"

namespace kv::api {

using absl::StatusCode;

namespace {

// Error messages are truncated to this size, because they can quote the request and clients reject
// long headers.
constexpr size_t kStatusBytesMax = 2 << 10;
// When memory runs out, Shed drops a single call instead of the whole connection if that call holds
// at least 1/64 of the connection's memory. That way, one large request doesn't cost the client all
// its watches.
constexpr int64_t kHeavyCallDivisor = 64;
constexpr size_t kQuotedBytesMax = 64;      // How much of a header an error may quote.
constexpr size_t kAuthorityBytesMax = 300;  // Every valid host and port fits.
// A connection can have 100,000 calls, and cancelling all at once would stall other clients.
constexpr size_t kCancelsPerBatch = 1024;
constexpr absl::Duration kUnreadResponseAgeMax = absl::Minutes(1);

absl::Status Shortened(const absl::Status& status) {
  const std::string_view text = Message(status);
  if (text.size() <= kStatusBytesMax) return status;
  size_t size = kStatusBytesMax;
  while (size > 0 && (text[size] & 0xC0) == 0x80) --size;  // Don't split a UTF-8 character.
  return Annotate(status, "{}...", text.substr(0, size));
}

// Rewords a retryable error for etcd's Go client, which retries a write on another member only if
// it sees this exact message (see its retry.go).
absl::Status ForEtcdClient(const absl::Status& status) {
  if (!kTryAnotherMemberTag.IsOn(status)) return status;
  return WithDetails(absl::UnavailableError("there is no connection available"), DetailsOf(status));
}

// Returns the error as the client gets it, with its details.
absl::Status Translated(const RpcMethod* method, const absl::Status& status) {
  ErrorDetails details = DetailsOf(status);
  if (IsDiskError(status)) details.set_reason(ErrorDetails::REASON_DISK_ERROR);
  absl::Status detailed = WithDetails(status, details);
  if (status.ok() || method == nullptr || !method->translate) return detailed;
  return method->translate(detailed);
}

const RpcMethod* FindMethod(const RpcMethods& methods, std::string_view path) {
  const auto found = methods.find(path);
  return found == methods.end() ? nullptr : &found->second;
}

}  // namespace

HttpCall& CallSession::NewCall() {
  auto call = std::make_shared<HttpCall>(loop_, this, connection_->memory());
  authority_.clear();
  call->index_ = calls_.size();
  call->call_.local = connection_->peer().local;
  call->call_.address = connection_->peer().text;
  call->call_.port = connection_->peer().port;
  call->call_.connection = {.client = connection_->memory()->client(), .session = this};
  call->call_.anonymous = connection_->memory()->anonymous();
  call->call_.fields_max = loop_->options().message_fields_max;
  call->last_progress_ = loop_->now();
  if (const tls::Stream* tls = connection_->tls()) call->call_.common_name = tls->common_name();
  call->call_.client_waits =
      ClientWaits(std::shared_ptr<const std::atomic<bool>>(call, &call->cancelled_));
  call->call_.memory = std::shared_ptr<CallMemory>(call, &call->memory_);
  call->Recount();
  calls_.push_back(std::move(call));
  return *calls_.back();
}

void CallSession::OnHeader(HttpCall& call, std::string_view name, std::string_view value) {
  if (name == ":path") {
    OnPath(call, value);
  } else if (name == ":method") {
    call.verb_ = HttpCall::ParseVerb(value);
  } else if (name == ":authority" || name == "host") {
    const std::vector<std::string>& hosts = loop_->options().allowed_hosts;
    call.host_listed_ = !hosts.empty() && IsHostAllowed(hosts, value);
    authority_ = value.substr(0, kAuthorityBytesMax);
  } else if (name == "content-type") {
    call.is_grpc_ = IsGrpc(value);
  } else if (name == "grpc-timeout") {
    if (const auto timeout = ParseTimeout(value)) {
      call.call_.timeout = *timeout;
      call.deadline_at_ = call.loop_->now() + *timeout;
    } else {
      call.rejection_ =
          InternalError("malformed grpc-timeout: {}", value.substr(0, kQuotedBytesMax));
    }
  } else if (name == "grpc-encoding") {
    if (value == "gzip") {
      call.in_.AcceptGzip();
    } else if (value != "identity") {
      call.rejection_ = Unimplemented("unsupported grpc-encoding {}; supported encodings: {}",
                                      value.substr(0, kQuotedBytesMax), kGrpcEncodings);
    }
  } else if (name == "origin" && call.plain_ != nullptr) {
    call.plain_->origin = value.substr(0, kAnonymousBytesMax);
    call.kept_header_bytes_ += call.plain_->origin.size();
  } else if (name == "sec-fetch-site" && call.plain_ != nullptr) {
    call.plain_->same_origin = value == "same-origin";
  } else {
    OnMetadata(call, name, value);
  }
}

void CallSession::OnMetadata(HttpCall& call, std::string_view name, std::string_view value) {
  constexpr std::string_view kJsonPrefix = "grpc-metadata-";
  constexpr absl::string_view kBearer = "bearer ";
  if (call.plain_ != nullptr && name.starts_with(kJsonPrefix)) {
    name.remove_prefix(kJsonPrefix.size());
  }
  // Truncating is safe because no valid token is this long. The token is counted more than once
  // because the service and the JSON gateway each keep a copy.
  const auto keep_token = [&call](std::string_view token) {
    call.call_.token = token.substr(0, kAnonymousBytesMax);
    call.kept_header_bytes_ += call.call_.token.size() * (call.plain_ == nullptr ? 2 : 3);
  };
  if (name == "hasleader") {
    call.call_.require_leader = value == "true";
  } else if (name == "token" && !value.empty()) {
    keep_token(value);
  } else if (name == "authorization" && call.call_.token.empty()) {
    const bool bearer = absl::StartsWithIgnoreCase({value.data(), value.size()}, kBearer);
    if (bearer) value.remove_prefix(kBearer.size());
    keep_token(value);
  } else if (name == "client-api-version") {
    call.from_etcd_client_ = true;
    call.call_.api_version_ok = Utf8Bytes(value) == value.size();
  } else if (name == "traceparent") {
    call.call_.trace_parent = ParseTraceParent(value);
  } else if (call.call_.metadata != nullptr) {
    call.call_.metadata->request.emplace(name, value);
    call.kept_header_bytes_ += name.size() + value.size();
  }
}

void CallSession::OnPath(HttpCall& call, std::string_view path) {
  call.method_ = FindMethod(loop_->methods(), path);
  if (call.method_ != nullptr && call.method_->format == RpcMethod::Format::kGrpc) {
    if (call.method_->has_metadata) call.call_.metadata = std::make_shared<CustomMetadata>();
    return;
  }
  // Any other path is plain HTTP. If it names a JSON method, OnPlainHeaders looks that up later.
  call.method_ = nullptr;
  call.plain_ = std::make_unique<PlainHttp>();
  OnTarget(call, path);
}

void CallSession::OnTarget(HttpCall& call, std::string_view target) {
  if (target.size() > kAnonymousBytesMax) {
    call.rejection_ = InvalidArgument("the URL is longer than {} bytes", kAnonymousBytesMax);
  }
  call.plain_->target = target.substr(0, kAnonymousBytesMax);
  call.kept_header_bytes_ += call.plain_->target.size();
}

// Whether a web page from the request's Origin may call this server. This prevents CSRF: browsers
// let any page POST to any address, and even attach the user's client certificate.
bool CallSession::IsOriginAllowed(const HttpCall& call) const {
  const PlainHttp& plain = *call.plain_;
  const HttpOptions& options = loop_->options();
  const tls::Stream* tls = connection_->tls();
  if (std::ranges::count(options.allowed_origins, plain.origin) > 0) return true;
  const bool same_host = plain.origin == (tls != nullptr ? "https://" : "http://") + authority_;
  // With a client certificate, "*" is not honored: only this server's own pages are allowed.
  if (tls != nullptr && tls->has_certificate()) return options.serves_pages && same_host;
  if (!options.checks_origin || std::ranges::count(options.allowed_origins, "*") > 0) return true;
  if (!options.serves_pages) return false;
  // Prefer Sec-Fetch-Site, because a proxy may rewrite Host. Browsers send that header only over
  // HTTPS or to localhost, so the checks below are still needed.
  if (plain.same_origin) return true;
  // Let the web console load its scripts, so that it can display the error when its API calls are
  // rejected.
  if (call.verb_ == HttpCall::Verb::kGet && ParseTarget(plain.target).path.ends_with(".js")) {
    return true;
  }
  // An Origin that matches Host is not enough, because an attacker can point their own domain at
  // this member (DNS rebinding). The host must also be verified by TLS, be a known name, or be an
  // IP address.
  return same_host &&
         (tls != nullptr || call.host_listed_ || IsHostAllowed(options.own_hosts, authority_) ||
          tls::IsAddress(std::string(HostOfAuthority(authority_))));
}

// Checks the headers of a non-gRPC request and looks up its JSON method. If it has none, Route
// answers it later, after the body has arrived, so that an HTTP/1 connection can be reused.
void CallSession::OnPlainHeaders(HttpCall& call) {
  PlainHttp& plain = *call.plain_;
  const HttpOptions& options = loop_->options();
  if (connection_->serves() == Serves::kOnlyGrpc) {
    return Respond(call, {404, "this URL serves only gRPC; use --listen-client-http-urls\n"});
  }
  // Reject unlisted hosts to prevent DNS rebinding. With TLS, the browser checks the host itself.
  if (!options.allowed_hosts.empty() && !call.host_listed_ && connection_->tls() == nullptr) {
    return Respond(call, {421, "host name not allowed; add it to --host-whitelist, or use TLS\n"});
  }
  if (!plain.origin.empty() && !IsOriginAllowed(call)) {
    const std::string text = "cross-origin requests from " +
                             plain.origin.substr(0, kAuthorityBytesMax) +
                             " are not allowed; to allow them, add the origin to --cors";
    return Fail(call, PermissionDenied(text));
  }
  plain.AddCors(options.allowed_origins);
  if (!call.rejection_.ok()) {
    return Fail(call, absl::InvalidArgumentError(call.rejection_.message()));
  }
  const RpcMethods& methods = loop_->methods();
  const HttpRequest request = ParseTarget(plain.target);
  const std::string& path = request.path;
  const RpcMethod* method = FindMethod(methods, path);
  if (method == nullptr || method->format == RpcMethod::Format::kGrpc) {
    // Fall back to the method registered for the first path segment, such as "/v3/".
    method = FindMethod(methods, path.substr(0, path.find('/', 1) + 1));
    if (method == nullptr) method = FindMethod(methods, kAnyPath);
  } else if (call.verb_ != HttpCall::Verb::kPost) {
    call.rejection_ = absl::UnimplementedError("Method Not Allowed");
    method = nullptr;
  } else if (method->strict && !request.query.empty()) {
    call.rejection_ =
        InvalidArgument("unknown query parameter \"{}\"; send all fields in the JSON body",
                        request.query.begin()->first.substr(0, kQuotedBytesMax));
    method = nullptr;
  }
  call.method_ = call.verb_ == HttpCall::Verb::kOptions ? nullptr : method;
  call.Recount();
  if (call.method_ == nullptr) return;
  plain.streams = call.method_->format == RpcMethod::Format::kJsonLines;
  if (call.method_->strict) plain.splitter.KeepWhole();
  if (!call.method_->takes_stream) return;
  plain.splitter.AcceptMany();
  Start(call, {});
}

// Answers a plain HTTP request that no RPC method handles, normally by calling its route handler.
void CallSession::Route(HttpCall& call) {
  if (call.verb_ == HttpCall::Verb::kOptions) return Respond(call, {200, ""});
  if (!call.rejection_.ok()) return Fail(call, call.rejection_);
  HttpRequest request = ParseTarget(call.plain_->target);
  request.call = &call.call_;
  const HttpRoutes& routes = loop_->routes();
  auto route = routes.find(request.path);
  // Without an exact match, fall back to the route for the parent directory.
  if (const size_t slash = request.path.rfind('/'); route == routes.end() && slash > 0) {
    route = routes.find(request.path.substr(0, slash + 1));
  }
  const bool is_get_or_head =
      call.verb_ == HttpCall::Verb::kGet || call.verb_ == HttpCall::Verb::kHead;
  // As in etcd, "/" answers methods other than GET and HEAD with 404 instead of 405.
  if (route == routes.end() || (!is_get_or_head && request.path == "/")) {
    return Respond(call, {404, "404 page not found\n"});
  }
  if (!is_get_or_head) {
    call.plain_->headers.emplace_back("Allow", "GET, HEAD");
    return Respond(call, {405, "Method Not Allowed\n"});
  }
  call.plain_->respond_by = loop_->now() + loop_->options().handler_timeout;
  route->second(request, [self = call.shared_from_this()](HttpResponse response) {
    self->Post([self, response = std::move(response)]() mutable {
      if (self->open_) self->session_->Respond(*self, std::move(response));
    });
  });
}

void CallSession::Respond(HttpCall& call, HttpResponse response) {
  if (call.ended_) return;
  call.ended_ = true;
  call.last_progress_ = call.out_since_ = loop_->now();
  call.plain_->code = response.code;
  call.plain_->streams = false;
  std::ranges::move(response.headers, std::back_inserter(call.plain_->headers));
  if (!response.body.empty()) {
    call.plain_->headers.emplace_back("Content-Type", response.content_type);
    call.plain_->headers.emplace_back("X-Content-Type-Options", "nosniff");
    call.out_.message = std::move(response.body);
  }
  SubmitStatus(call, absl::OkStatus());
  call.Recount();
  SendSoon();
}

// The JSON limit is a third higher than the gRPC limit, to allow for base64 encoding.
size_t CallSession::JsonBytesMax() const { return loop_->options().message_bytes_max / 3 * 4; }

void CallSession::OnData(HttpCall& call, std::string_view bytes) {
  if (call.ended_) return;
  // On an idle stream, the timeout restarts with the first bytes of a message.
  if (call.running_ && !call.within_message() && !call.out_.message) {
    call.last_progress_ = loop_->now();
  }
  call.Progress(bytes.size());
  if (call.method_ == nullptr) return;  // Only RPC methods read a body, so discard it.
  absl::Status status = call.plain_ == nullptr
                            ? call.in_.Add(bytes, loop_->options().message_bytes_max)
                            : call.plain_->splitter.Add(bytes, JsonBytesMax(), call.in_);
  if (status.ok() && call.plain_ == nullptr && !call.method_->takes_stream) {
    const size_t messages_begun = call.in_.count() + (call.in_.within_message() ? 1 : 0);
    if (messages_begun > 1) {
      status = Unimplemented("expected exactly one request message, got several");
    }
  }
  if (status.code() == StatusCode::kResourceExhausted) ++loop_->options().counts->too_large;
  if (!status.ok()) return Fail(call, status);
  if (connection_->memory()->anonymous()) LimitAnonymous(call);
  PassInput(call);
  call.Recount();
}

// Holds a large request on an anonymous connection until its credentials have been checked.
void CallSession::LimitAnonymous(HttpCall& call) {
  const std::shared_ptr<ConnectionMemory>& memory = connection_->memory();
  // If the port has no authentication, SetClient just marks the connection as no longer anonymous.
  if (!call.method_->authenticate) return memory->SetClient(memory->client());
  const size_t bytes =
      std::max(call.in_.largest(), call.plain_ ? call.plain_->splitter.bytes() : 0);
  if (bytes <= kAnonymousBytesMax || call.authenticating_) return;
  call.authenticating_ = true;
  const std::shared_ptr<HttpCall> self = call.shared_from_this();
  call.method_->authenticate(self, [self](absl::Status status) {
    self->loop_->Defer([self, status = std::move(status)] {
      self->authenticating_ = false;
      if (self->open_ && !self->ended_) self->session_->OnAuthenticated(*self, status);
    });
  });
}

void CallSession::OnAuthenticated(HttpCall& call, const absl::Status& status) {
  if (status.ok()) {
    PassInput(call);
  } else if (call.plain_ == nullptr || call.in_closed_ || call.running_ || call.headers_sent_) {
    return Fail(call, status);
  } else {
    // Many HTTP clients don't read until they have sent the whole body, so postpone the error.
    // Route sends it once the body has arrived.
    call.rejection_ = Translated(call.method_, status);
    call.method_ = nullptr;
    DropInput(call);
  }
  call.Recount();
  OpenWindow(call);
  SendSoon();
}

void CallSession::OnEndOfStream(HttpCall& call) {
  if (call.in_closed_) return;
  call.in_closed_ = true;
  if (call.ended_) return;
  if (call.plain_ != nullptr) {
    if (call.method_ == nullptr) return Route(call);
    call.plain_->splitter.Finish(call.in_);
  }
  PassInput(call);
}

// Passes received input to the service: the next message of a stream, or the complete request.
void CallSession::PassInput(HttpCall& call) {
  if (call.authenticating_) return;
  if (call.next_ && call.in_.count() > 0) PassMessage(call, std::exchange(call.next_, nullptr));
  if (!call.in_closed_) return;
  if (call.in_.within_message()) {
    Fail(call, InternalError("the request ended in the middle of a message"));
  } else if (call.method_->takes_stream) {
    if (call.next_) loop_->Defer(std::exchange(call.next_, nullptr), std::nullopt);
  } else if (call.in_.count() == 0) {
    Fail(call, Unimplemented("expected exactly one request message, got none"));
  } else {
    std::string message = call.in_.Take();
    call.request_bytes_ = message.size();
    Start(call, std::move(message));
  }
}

void CallSession::PassMessage(HttpCall& call, HttpCall::Next next) {
  std::string message = call.in_.Take();
  call.request_bytes_ = message.size();
  loop_->Defer(std::move(next), std::move(message));
}

void CallSession::Start(HttpCall& call, std::string message) {
  call.running_ = true;
  call.memory_.request_bytes = message.size();
  ++running_calls_;
  loop_->CallStarted();
  call.Recount();
  if (const absl::Duration timeout = call.method_->timeout; timeout < call.call_.timeout) {
    call.deadline_at_ = loop_->now() + timeout;
  }
  call.method_->start(call.shared_from_this(), std::move(message));
}

void CallSession::Read(HttpCall& call, HttpCall::Next next) {
  KV_CHECK(!call.next_, "a service began a read before its previous one was answered");
  // The service gets no messages while the credentials are being checked.
  const bool is_held_back = call.authenticating_ && call.open_ && !call.ended_;
  if (!is_held_back && call.in_.count() > 0) {
    PassMessage(call, std::move(next));
    call.Recount();
    OpenWindow(call);
    SendSoon();
  } else if (!is_held_back && (!call.open_ || call.in_closed_ || call.ended_)) {
    loop_->Defer(std::move(next), std::nullopt);
  } else {
    call.next_ = std::move(next);
  }
}

void CallSession::Deliver(HttpCall& call, ResponsePart outgoing) {
  loop_->Responded();
  const bool ends = outgoing.status.has_value();
  if (ends) --running_calls_;
  if (!call.open_ || call.ended_) {
    if (outgoing.ready) loop_->Defer(std::move(outgoing.ready), false);
    call.Recount();
    if (ends && !call.open_) Remove(call);
    return;
  }
  call.ended_ = ends;
  if (ends && !outgoing.status->ok()) outgoing.status = Translated(call.method_, *outgoing.status);
  if (ends && call.from_etcd_client_) outgoing.status = ForEtcdClient(*outgoing.status);
  if (ends) outgoing.status = Shortened(*outgoing.status);
  call.last_progress_ = call.out_since_ = loop_->now();
  if (outgoing.message) {
    KV_CHECK(!call.out_.message, "a service wrote a message before the previous one was sent");
    call.out_ = std::move(outgoing);
    call.sent_bytes = 0;
    Submit(call);
  } else if (ends) {
    SubmitStatus(call, *outgoing.status);
  }
  call.Recount();
  SendSoon();
}

void CallSession::SubmitStatus(HttpCall& call, const absl::Status& status) {
  call.out_.status = status;
  call.status_bytes_ = 2 * Message(status).size();  // The headers hold a copy of the text.
  Submit(call);
}

// Sends `call.out_`. Plain HTTP has no trailers, so an error becomes the response body, or the last
// line of a streamed response.
void CallSession::Submit(HttpCall& call) {
  if (call.plain_ == nullptr) return SubmitOutput(call);
  PlainHttp& plain = *call.plain_;
  std::optional<std::string>& message = call.out_.message;
  const absl::Status status = call.out_.status.value_or(absl::OkStatus());
  if (plain.code == 0) plain.BeginJson(message ? absl::OkStatus() : status);
  if (!status.ok() && (plain.streams || plain.code != 200)) {
    if (message) {
      plain.last_line = plain.ErrorBody(status);
    } else {
      message = plain.ErrorBody(status);
    }
  }
  if (!call.headers_sent_ && !plain.streams) {
    plain.headers.emplace_back("Content-Length", std::to_string(message ? message->size() : 0));
  }
  if (call.verb_ == HttpCall::Verb::kHead) message.reset();
  SubmitOutput(call);
}

void CallSession::OnMessageSent(HttpCall& call) {
  call.out_.message.reset();
  call.out_.tail.reset();
  if (call.plain_ != nullptr && !call.plain_->last_line.empty()) {
    call.out_.message = std::exchange(call.plain_->last_line, {});
  }
  call.sent_bytes = 0;
  if (call.out_.ready) loop_->Defer(std::exchange(call.out_.ready, nullptr), true);
  call.Recount();
}

void CallSession::Fail(HttpCall& call, const absl::Status& status) {
  if (call.ended_) return;
  call.ended_ = true;
  call.last_progress_ = loop_->now();
  // Reset the stream if no status can be sent: a message is half sent, or flow control blocks it.
  const bool partly_sent = call.sent_bytes > 0 || call.framed_bytes > 0;
  const bool blocked =
      call.headers_sent_ && (IsWindowClosed(call) || (call.plain_ != nullptr && call.out_.message));
  if (partly_sent || blocked) return ResetStream(call);
  Cancel(call);
  // The service goes on after the transport has given up on the call.
  const bool interrupts = call.running_ && absl::IsUnavailable(status);
  const absl::Status error =
      interrupts ? WithOutcome(ErrorDetails::OUTCOME_UNKNOWN, status) : status;
  SubmitStatus(call, Shortened(Translated(call.method_, error)));
  call.Recount();
  SendSoon();
}

void CallSession::ResetStream(HttpCall& call) {
  Cancel(call);
  // Clear the timers, so that Tick does not reset the stream again while the reset is still queued.
  call.deadline_at_.reset();
  call.last_progress_ = loop_->now();
  SubmitReset(call);
  call.Recount();
  SendSoon();
}

// Discards the buffered input. std::exchange frees the buffers, whereas assigning an empty value
// would keep their capacity.
void CallSession::DropInput(HttpCall& call) {
  std::exchange(call.in_, {});
  if (call.plain_ != nullptr) std::exchange(call.plain_->splitter, {});
}

void CallSession::Cancel(HttpCall& call) {
  call.cancelled_.store(true, std::memory_order_relaxed);
  if (call.out_.ready) call.loop_->Defer(std::move(call.out_.ready), false);
  call.out_ = {};
  DropInput(call);
  if (call.next_) call.loop_->Defer(std::exchange(call.next_, nullptr), std::nullopt);
  if (call.on_cancel_) call.loop_->Defer(std::exchange(call.on_cancel_, nullptr));
}

void CallSession::OnStreamClose(HttpCall& call) {
  call.open_ = false;
  Cancel(call);
  call.Recount();
  if (!call.running_) Remove(call);
}

void CallSession::Remove(HttpCall& call) {
  const std::shared_ptr<HttpCall> removed = std::move(calls_[call.index_]);
  removed->session_ = nullptr;
  if (removed->index_ + 1 < calls_.size()) {
    calls_.back()->index_ = removed->index_;
    calls_[removed->index_] = std::move(calls_.back());
  }
  calls_.pop_back();
  if (draining_) SendSoon();  // Send closes a drained connection after its last call.
}

void CallSession::OnClose() {
  for (const auto& call : calls_) {
    call->open_ = false;
    call->session_ = nullptr;
  }
  CancelFrom(0, std::exchange(calls_, {}));
}

void CallSession::CancelFrom(size_t first, std::vector<std::shared_ptr<HttpCall>> calls) {
  const size_t end = std::min(calls.size(), first + kCancelsPerBatch);
  for (size_t i = first; i < end; ++i) {
    const std::shared_ptr<HttpCall> call = std::move(calls[i]);
    Cancel(*call);
    call->Recount();
  }
  if (end == calls.size()) return;
  EventLoop& loop = *calls.back()->event_loop_;
  loop.PostAfter(absl::ZeroDuration(),
                 [end, calls = std::move(calls)]() mutable { CancelFrom(end, std::move(calls)); });
}

CallSession::Unsent CallSession::Tick() {
  const absl::Duration now = loop_->now();
  Unsent unsent;
  // Iterate backwards, because a call that ends may be removed.
  for (size_t i = calls_.size(); i-- > 0;) {
    HttpCall& call = *calls_[i];
    if (call.out_.message) {
      unsent.any = true;
      const bool is_stalled = now >= call.out_since_ + kUnreadResponseAgeMax ||
                              (now >= call.last_progress_ + kStallTime && IsOwnWindowClosed(call));
      if (is_stalled) {
        unsent.stalled_bytes +=
            call.large_out_bytes_ + (call.out_.tail ? std::ssize(call.out_.tail->bytes()) : 0);
      }
    }
    const absl::Status status = CheckTime(call);
    if (!status.ok()) Drop(call, status);
  }
  return unsent;
}

absl::Status CallSession::CheckTime(const HttpCall& call) const {
  if (!call.open_) return absl::OkStatus();
  const HttpOptions& options = loop_->options();
  const absl::Duration now = loop_->now();
  if (call.deadline_at_ && now >= *call.deadline_at_) {
    return MakeStatus(StatusCode::kDeadlineExceeded, "deadline exceeded");
  }
  if (call.plain_ != nullptr && call.plain_->respond_by && !call.ended_) {
    if (now < *call.plain_->respond_by) return absl::OkStatus();
    return Unavailable("no response within {}", absl::FormatDuration(options.handler_timeout));
  }
  const bool awaits_request = !call.ended_ && (!call.running_ || call.within_message());
  if (awaits_request && now >= call.last_progress_ + options.idle_call_timeout) {
    return MakeStatus(call.running_ ? StatusCode::kUnavailable : StatusCode::kDeadlineExceeded,
                      "the request was still incomplete after {}",
                      absl::FormatDuration(options.idle_call_timeout));
  }
  // An unread response normally needs no timeout, because the memory budget evicts its client if
  // necessary. A server-streaming call does need one, because it can also pin old database files.
  const bool may_pin_files = call.running_ && !call.ended_ && !call.method_->takes_stream;
  // The timeout applies to a pending message of such a call, and to any call that has only its
  // status left to send.
  const bool must_read = call.out_.message ? may_pin_files : call.ended_;
  const absl::Duration timeout =
      call.ended_ ? options.idle_call_timeout : options.unread_stream_timeout;
  if (must_read && now >= call.last_progress_ + timeout) {
    return Unavailable("the client did not read the response for {}",
                       absl::FormatDuration(timeout));
  }
  return absl::OkStatus();
}

void CallSession::Drop(HttpCall& call, const absl::Status& status) {
  call.resumable_ = !absl::IsDeadlineExceeded(status);
  if (call.ended_) {
    ResetStream(call);
  } else {
    Fail(call, status);
  }
}

std::string_view CallSession::user() const {
  for (const auto& call : calls_) {
    if (!call->call_.principal.user.empty()) return call->call_.principal.user;
  }
  return {};
}

bool CallSession::Shed() {
  HttpCall* heaviest = nullptr;
  // The memory of calls that are cancelled but still running. Their services will soon free it.
  int64_t cancelled_bytes = 0;
  for (const auto& call : calls_) {
    if (call->cancelled_) {
      // If the service has already finished, the memory stays until the client reads or times out.
      if (call->running_) cancelled_bytes += call->bytes();
    } else if (heaviest == nullptr || call->bytes() > heaviest->bytes()) {
      heaviest = call.get();
    }
  }
  const int64_t bytes = connection_->memory()->bytes();
  if (heaviest != nullptr && heaviest->bytes() >= bytes / kHeavyCallDivisor) {
    // A call that has not started gets RESOURCE_EXHAUSTED. A running stream gets UNAVAILABLE, so
    // that the client resumes it. A running unary call gets DEADLINE_EXCEEDED, because a write may
    // already have been applied, and because etcd clients would retry a read immediately on
    // UNAVAILABLE.
    StatusCode code = StatusCode::kResourceExhausted;
    if (heaviest->running_) {
      const bool streams = heaviest->method_->takes_stream || heaviest->headers_sent_;
      code = streams ? StatusCode::kUnavailable : StatusCode::kDeadlineExceeded;
    }
    Drop(*heaviest,
         WithReason(ErrorDetails::REASON_OVERLOADED,
                    MakeStatus(code,
                               "the server's client memory limit was reached, and this request "
                               "uses the most memory ({} bytes); request less data at a time",
                               heaviest->bytes())));
    return true;
  }
  // No call is worth dropping. Keep the connection if half its memory is about to be freed anyway.
  return cancelled_bytes >= bytes / 2;
}

}  // namespace kv::api
