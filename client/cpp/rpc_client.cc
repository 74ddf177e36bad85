#include "client/cpp/rpc_client.h"

#include <arpa/inet.h>
#include <grpcpp/alarm.h>
#include <grpcpp/create_channel.h>
#include <grpcpp/generic/generic_stub.h>
#include <grpcpp/security/credentials.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <condition_variable>
#include <deque>
#include <mutex>
#include <thread>

#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "base/file.h"
#include "base/status.h"
#include "base/status_tag.h"
#include "base/text.h"
#include "base/url.h"
#include "base/x509/certificates.h"
#include "base/x509/names.h"
#include "client/cpp/tls_channel.h"
#include "proto/etcd/errors.h"

namespace kv::client {
namespace {

using Clock = std::chrono::steady_clock;
using Code = absl::StatusCode;

// The pause after each round over all endpoints. It doubles from the minimum to the maximum.
constexpr auto kBackoffMin = std::chrono::milliseconds(25);
constexpr auto kBackoffMax = std::chrono::milliseconds(500);
// StreamAndWait retries for at most this long before the first response.
constexpr auto kStreamStartTimeout = std::chrono::seconds(10);
// How long Endpoint::WhyRejected caches its result.
constexpr auto kRejectionCacheMaxAge = std::chrono::seconds(10);
// The minimum intervals for rereading the TLS files and the token file.
constexpr auto kTlsRereadInterval = std::chrono::milliseconds(100);
constexpr auto kTokenRereadInterval = std::chrono::seconds(1);

std::chrono::nanoseconds Clamp(absl::Duration duration) {
  return absl::ToChronoNanoseconds(
      std::clamp(duration, absl::ZeroDuration(), absl::Hours(24 * 365)));
}

std::chrono::system_clock::time_point WallTime(Clock::time_point when) {
  return std::chrono::system_clock::now() +
         std::chrono::duration_cast<std::chrono::system_clock::duration>(when - Clock::now());
}

grpc::ByteBuffer ToBuffer(const std::string& bytes) {
  grpc::Slice slice(bytes);
  return grpc::ByteBuffer(&slice, 1);
}

std::string ToString(const grpc::ByteBuffer& buffer) {
  std::string bytes;
  std::vector<grpc::Slice> slices;
  if (!buffer.Valid() || !buffer.Dump(&slices).ok()) return bytes;
  bytes.reserve(buffer.Length());
  for (const grpc::Slice& slice : slices) {
    bytes.append(std::string_view(reinterpret_cast<const char*>(slice.begin()), slice.size()));
  }
  return bytes;
}

// Converts a gRPC status. If an error has no message, it adds one.
absl::Status ToStatus(const grpc::Status& status) {
  const auto code = static_cast<Code>(status.error_code());
  std::string text = status.error_message();
  if (!status.ok() && text.empty()) {
    // The gRPC library sends no message if the port has no such service, as on kvd's peer port.
    text = code == Code::kUnimplemented
               ? "the server does not serve the etcd API on this port; use a member's client port "
                 "(2379 by default), not its peer port"
               : "the server sent no message with the error " + absl::StatusCodeToString(code);
  }
  return absl::Status(code, text);
}

// Whether the server responded to a Status call. "Permission denied" counts as a response, because
// etcd 3.6.5 allows the call only for root.
bool Answered(const absl::Status& status) {
  return status.ok() || absl::IsPermissionDenied(status);
}

bool Contains(std::string_view text, std::string_view part) {
  return text.find(part) != std::string_view::npos;
}

// Accepts only printable ASCII, because gRPC aborts the process on other bytes in a header.
absl::Status CheckToken(const std::string& token) {
  const auto bad = std::ranges::find_if(token, [](char c) { return c < ' ' || c > '~'; });
  if (bad == token.end()) return absl::OkStatus();
  return InvalidArgument(
      "byte {} of the authentication token is {:#04x}; a token may contain only printable ASCII "
      "characters and no line breaks",
      bad - token.begin() + 1, static_cast<unsigned char>(*bad));
}

// Returned by a kvd process that is not a member yet (server/api/services/waiting_port.h). The
// request had no effect.
constexpr std::string_view kNoMemberHere = "no member serves here: ";
// Returned by a member that is unable to verify auth tokens. The request had no effect.
constexpr std::string_view kCannotVerifyToken = "cannot verify the token: ";
constexpr StatusTag kOtherClusterTag{"kvd/other-cluster"};
constexpr StatusTag kUnreachableTag{"kvd/unreachable"};
constexpr std::string_view kNoConnection = "failed to connect to all addresses";

// Removes the text that gRPC puts around the real reason, such as "Connection refused".
std::string Reason(const grpc::Status& status) {
  std::string text = status.error_message();
  if (text.starts_with(kNoMemberHere)) return text;
  if (Contains(text, "http1.x server")) {
    return "the server speaks HTTP/1.1 instead of gRPC; use a member's client port (2379 by "
           "default), not its admin port";
  }
  if (Contains(text, "Failed parsing HTTP/2")) {
    return "the server does not speak gRPC; use a member's client port (2379 by default), and "
           "prefix the endpoint with https:// if it uses TLS";
  }
  if (Contains(text, "WRONG_VERSION_NUMBER") || Contains(text, "wrong version number")) {
    return "the server does not use TLS; prefix the endpoint with http://";
  }
  for (std::string_view silent : {"handshaker shutdown", "connection attempt timed out"}) {
    if (text.find(silent) != std::string::npos) return "connection timed out";
  }
  if (Contains(text, "Handshake read failed")) {
    return "the server did not respond to the TLS handshake; if it does not use TLS, prefix the "
           "endpoint with http://";
  }
  if (std::optional<std::string> rejection = ExtractCertificateError(text)) return *rejection;
  // The reason is the last part, after the address and gRPC's own words.
  for (std::string_view prefix : {std::string_view("DNS resolution failed"), kNoConnection}) {
    if (!Contains(text, prefix)) continue;
    const size_t at = text.rfind(": ");
    return at == std::string::npos ? text : text.substr(at + 2);
  }
  if (status.error_code() == grpc::StatusCode::DEADLINE_EXCEEDED) return "request timed out";
  return text.empty() ? "no answer" : text;
}

struct Target {
  std::string address;  // In gRPC's target syntax.
  Url url;
  bool tls = false;
};

// Rewrites endpoint spellings that etcd's client also accepts. Both ":2379" and "[127.0.0.1]:2379"
// become "127.0.0.1:2379", and the path of a URL is dropped.
std::string StandardForm(std::string text) {
  const bool is_url = text.starts_with("http://") || text.starts_with("https://");
  const size_t host = is_url ? text.find("//") + 2 : 0;
  if (is_url) text.resize(std::min(text.size(), text.find('/', host)));
  if (text.rfind(':') == host) text.insert(host, "127.0.0.1");
  const size_t end = text.find("]:");
  // Only an IPv6 address needs brackets, and it would have a colon before the closing bracket.
  const bool needless_brackets = text[host] == '[' && end < text.find(':', host);
  if (needless_brackets) text.erase(end, 1).erase(host, 1);
  return text;
}

absl::StatusOr<Target> ParseEndpoint(const std::string& endpoint, bool tls_by_default) {
  const absl::StatusOr<Url> url = ParseUrlOrSocket(StandardForm(endpoint));
  if (!url.ok()) {
    return InvalidArgument(
        "endpoint \"{}\" {}; expected host:port, for example 127.0.0.1:2379 or "
        "https://db.example:2379",
        endpoint, Message(url.status()));
  }
  return Target{.address = url->is_unix() ? "unix:" + url->host : url->HostPort(),
                .url = *url,
                .tls = url->scheme == Url::Scheme::kNone ? tls_by_default : url->has_tls()};
}

std::shared_ptr<grpc::ChannelCredentials> Credentials(const Options& options,
                                                      const Target& target) {
  if (!target.tls) return grpc::InsecureChannelCredentials();
  if (!options.server_name.empty()) return TlsCredentials(options, {options.server_name});
  const std::string& host = target.url.host;
  if (!target.url.is_unix()) return TlsCredentials(options, {host});
  // A Unix socket may have a file name such as "127.0.0.1:0". Like etcd's client, accept a
  // certificate for the host in that name, as well as one for localhost.
  const std::string file = host.substr(host.rfind('/') + 1);
  return TlsCredentials(options, {"localhost", file.substr(0, file.rfind(':'))});
}

grpc::ChannelArguments Arguments(const Options& options) {
  grpc::ChannelArguments arguments;
  auto milliseconds = [](absl::Duration d) {
    return static_cast<int>(std::clamp<int64_t>(absl::ToInt64Milliseconds(d), 1, 1 << 30));
  };
  // Despite its name, GRPC_ARG_MIN_RECONNECT_BACKOFF_MS is the timeout of a connection attempt.
  absl::Duration share = options.dial_timeout / static_cast<int64_t>(options.endpoints.size());
  arguments.SetInt(GRPC_ARG_MIN_RECONNECT_BACKOFF_MS,
                   milliseconds(std::max(share, absl::Milliseconds(200))));
  arguments.SetInt(GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, 50);
  arguments.SetInt(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, 1000);
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIME_MS,
                   milliseconds(std::max(options.keepalive_time, absl::Seconds(10))));
  arguments.SetInt(GRPC_ARG_KEEPALIVE_TIMEOUT_MS, milliseconds(options.keepalive_timeout));
  arguments.SetInt(GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0);
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  arguments.SetMaxSendMessageSize(options.send_bytes_max);
  arguments.SetMaxReceiveMessageSize(options.receive_bytes_max > 0 ? options.receive_bytes_max
                                                                   : -1);
  return arguments;
}

// Looks up the host in /etc/hosts. Returns a gRPC target "ipv6:...", or "" if it is not listed.
std::string TargetInHostsFile(const Url& url) {
  if (url.is_unix()) return "";
  std::deque<std::string> addresses;
  for (const std::string& line : Split(ReadWholeFile("/etc/hosts").value_or(""), '\n')) {
    const std::vector<std::string> words =
        absl::StrSplit(line.substr(0, line.find('#')), absl::ByAnyChar(" \t\r"), absl::SkipEmpty());
    const auto is_host = [&url](const std::string& name) {
      return absl::EqualsIgnoreCase(name, url.host);
    };
    if (words.empty() || std::none_of(words.begin() + 1, words.end(), is_host)) continue;
    // Write IPv4 addresses in IPv4-mapped form, because a gRPC target has a single address family.
    // This works even on hosts without IPv6.
    if (in6_addr parsed{}; inet_pton(AF_INET, words[0].c_str(), &parsed) == 1) {
      addresses.push_back(fmt::format("[::ffff:{}]:{}", words[0], url.port));
    } else if (inet_pton(AF_INET6, words[0].c_str(), &parsed) == 1) {
      addresses.push_front(fmt::format("[{}]:{}", words[0], url.port));
    }
  }
  return addresses.empty() ? "" : "ipv6:" + absl::StrJoin(addresses, ",");
}

// Connects to `listed`, the result of TargetInHostsFile, unless it is empty. This avoids DNS, which
// may be down whenever the store is. gRPC's own resolvers are no substitute: the default one always
// waits for DNS, and in the native one a hanging lookup delays all other lookups.
std::shared_ptr<grpc::Channel> OpenChannel(const Options& options, const Target& target,
                                           const std::string& listed) {
  grpc::ChannelArguments arguments = Arguments(options);
  if (!listed.empty()) arguments.SetString(GRPC_ARG_DEFAULT_AUTHORITY, target.address);
  return grpc::CreateCustomChannel(listed.empty() ? target.address : listed,
                                   Credentials(options, target), arguments);
}

// Rereads a file. Returns `old` if the file is empty, unreadable or a pipe (readable only once).
std::string Reread(const std::string& path, const std::string& old) {
  const std::string content = tls::ReadKeyFile(path).value_or(tls::File()).content;
  return content.empty() ? old : content;
}

std::string RereadLine(const std::string& path, const std::string& old) {
  const std::string line = WithoutLineEnd(Reread(path, ""));
  return line.empty() ? old : line;
}

}  // namespace

std::optional<std::string> WhyUnreachable(const absl::Status& error) {
  return kUnreachableTag.SubjectOf(error);
}

CallOptions SplitTimeout(absl::Duration timeout, size_t endpoints) {
  const absl::Duration share = timeout / static_cast<int64_t>(endpoints);
  return {timeout, std::max(share, std::min(timeout, absl::Seconds(1)))};
}

RetryDecision ClassifyError(Kind kind, Code code, std::string_view text) {
  constexpr RetryDecision kRetry{.outcome = WriteOutcome::kNotDone, .retry = true};
  constexpr RetryDecision kRejected{.outcome = WriteOutcome::kNotDone, .retry = false};
  if (code == Code::kOk) return {.outcome = WriteOutcome::kDone, .retry = false};
  // "Too many requests" is safe to retry. Match the text, because etcd sends the code Unknown.
  if (text == api::Error::kTooManyRequests.text) return kRetry;
  if (kind == Kind::kRead) {
    return code == Code::kUnavailable || code == Code::kDeadlineExceeded ? kRetry : kRejected;
  }
  switch (code) {
    case Code::kInvalidArgument:
    case Code::kNotFound:
    case Code::kAlreadyExists:
    case Code::kPermissionDenied:
    case Code::kUnauthenticated:
    case Code::kResourceExhausted:
    case Code::kFailedPrecondition:
    case Code::kOutOfRange:
    case Code::kUnimplemented:
    case Code::kDataLoss:  // "corrupt cluster": the CORRUPT alarm rejects all writes.
      return kRejected;
    case Code::kUnavailable:
      // Retry these errors, because the server sends them before it appends to the Raft log.
      if (text == api::Error::kNoLeader.text || text.starts_with(kNoMemberHere) ||
          text.starts_with(kCannotVerifyToken) ||
          text == api::Error::kNotSupportedForLearner.text ||
          text == api::Error::kCorruptMember.text) {
        return kRetry;
      }
      // Retry, because the server had just closed the connection and gRPC never sent the request.
      if (text.starts_with(kNoConnection)) return kRetry;
      if (text == api::Error::kUnhealthy.text) return kRejected;
      [[fallthrough]];
    default:
      return {.outcome = WriteOutcome::kUnknown, .retry = false};
  }
}

absl::Status ClusterIdGuard::Check(const pb::ResponseHeader& header) {
  if (id_ == 0) id_ = header.cluster_id();
  // A proxy may leave the ID out.
  if (header.cluster_id() == id_ || header.cluster_id() == 0) return absl::OkStatus();
  return kOtherClusterTag.AddTo(
      OutOfRange("the cluster ID has changed from {:x} to {:x}, for example after a restore, so "
                 "earlier revisions are no longer valid; read the keys again",
                 id_, header.cluster_id()));
}

bool ClusterIdGuard::IsMismatch(const absl::Status& error) { return kOtherClusterTag.IsOn(error); }

class RpcClient::Endpoint {
 public:
  Endpoint(std::string name, Target target, Options options)
      : name_(std::move(name)),
        target_(std::move(target)),
        options_(std::move(options)),
        hosts_target_(TargetInHostsFile(target_.url)),
        channel_(OpenChannel(options_, target_, hosts_target_)) {}

  const std::string& name() const { return name_; }
  bool tls() const { return target_.tls; }
  bool has_host_name() const { return !target_.url.IsLocal() && !tls::IsAddress(target_.url.host); }
  // Returns whether the endpoint is connected. If it is not, this also starts a connection attempt.
  bool Connected() { return channel()->GetState(/*try_to_connect=*/true) == GRPC_CHANNEL_READY; }
  grpc::GenericStub stub() { return grpc::GenericStub(channel()); }
  // Recreates a disconnected channel if the TLS files or the host's /etc/hosts entry have changed.
  void Refresh() {
    std::lock_guard lock(channel_mutex_);
    if (Clock::now() < next_reread_ ||
        channel_->GetState(/*try_to_connect=*/false) == GRPC_CHANNEL_READY) {
      return;
    }
    next_reread_ = Clock::now() + kTlsRereadInterval;
    Options now = options_;
    now.ca_pem = Reread(now.ca_file, now.ca_pem);
    now.cert_pem = Reread(now.cert_file, now.cert_pem);
    now.key_pem = Reread(now.key_file, now.key_pem);
    const bool renewed = (now.ca_pem != options_.ca_pem || now.cert_pem != options_.cert_pem) &&
                         CheckTlsOptions(now).ok();
    if (renewed) options_ = std::move(now);
    const std::string old_target = std::exchange(hosts_target_, TargetInHostsFile(target_.url));
    if (!renewed && hosts_target_ == old_target) return;
    old_channels_.push_back(std::exchange(channel_, OpenChannel(options_, target_, hosts_target_)));
  }
  void CloseOldChannels() {
    // Declared before the lock, so that the channels are destroyed after the mutex is released.
    std::vector<std::shared_ptr<grpc::Channel>> unused;
    std::lock_guard lock(channel_mutex_);
    for (auto& channel : old_channels_) {
      if (channel.use_count() == 1) unused.push_back(std::exchange(channel, nullptr));
    }
    std::erase(old_channels_, nullptr);
  }
  // Returns why the server rejects our TLS handshake. Blocks unless the result is cached.
  std::optional<std::string> WhyRejected(std::chrono::seconds timeout) {
    std::lock_guard lock(mutex_);
    if (Clock::now() >= rejection_expiry_) {
      rejection_ = ProbeTlsRejection(options(), target_.url, timeout);
      rejection_expiry_ = Clock::now() + kRejectionCacheMaxAge;
    }
    return rejection_;
  }

 private:
  std::shared_ptr<grpc::Channel> channel() {
    std::lock_guard lock(channel_mutex_);
    return channel_;
  }
  Options options() {
    std::lock_guard lock(channel_mutex_);
    return options_;
  }

  const std::string name_;
  const Target target_;

  std::mutex channel_mutex_;  // Guards the next five fields.
  Options options_;           // The options that `channel_` was created with.
  std::string hosts_target_;  // The addresses of the host in /etc/hosts.
  std::shared_ptr<grpc::Channel> channel_;
  std::vector<std::shared_ptr<grpc::Channel>> old_channels_;  // Calls may still use them.
  Clock::time_point next_reread_;

  std::mutex mutex_;  // Guards the fields below.
  Clock::time_point rejection_expiry_;
  std::optional<std::string> rejection_;
};

struct RpcClient::State {
  Options options;
  std::vector<std::unique_ptr<Endpoint>> endpoints;
  std::atomic<size_t> current = 0;          // The endpoint that calls start with.
  std::atomic<bool> has_succeeded = false;  // Whether any call has succeeded.

  std::mutex mutex;  // Guards the fields below.
  std::string token;
  Clock::time_point reread_token_at;
  std::string password;
  bool authentication_off = false;  // A server reported that authentication is disabled.
  size_t calls = 0;                 // The number of calls in flight.
  std::condition_variable drained;

  // Moves on to the next endpoint, unless another call already has.
  void FailOverFrom(size_t endpoint) {
    current.compare_exchange_strong(endpoint, (endpoint + 1) % endpoints.size());
  }

  // Converts a gRPC status. If there are other endpoints, "not supported for learner" becomes
  // Unavailable, so that calls and streams fail over.
  absl::Status StatusFrom(const grpc::Status& status) const {
    const bool learner = status.error_message() == api::Error::kNotSupportedForLearner.text;
    if (learner && endpoints.size() > 1) return absl::UnavailableError(status.error_message());
    return ToStatus(status);
  }

  bool TokenIsStale(const std::string& text) const {
    if (options.user.empty() && options.token_file.empty()) return false;
    return text == api::Error::kInvalidAuthToken.text ||
           text == api::Error::kAuthOldRevision.text || text == api::Error::kUserEmpty.text;
  }
  // Clears the rejected token, unless another call has already replaced it.
  void ForgetToken(const std::string& rejected) {
    std::lock_guard lock(mutex);
    if (token == rejected && options.token.empty()) token.clear();
    reread_token_at = {};
    authentication_off = false;
  }
  // Adds the auth token, if there is one, to the metadata of `context`, and returns the token.
  std::string AddToken(grpc::ClientContext* context) {
    std::lock_guard lock(mutex);
    if (!options.token_file.empty() && Clock::now() >= reread_token_at) {
      reread_token_at = Clock::now() + kTokenRereadInterval;
      if (std::string now = RereadLine(options.token_file, token); CheckToken(now).ok()) {
        token = std::move(now);
      }
    }
    if (!token.empty()) context->AddMetadata("token", token);
    return token;
  }
  std::string RereadPassword() {
    std::lock_guard lock(mutex);
    password = RereadLine(options.password_file, password);
    return password;
  }
};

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
        [this](const grpc::Status& status) {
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
        [this](const grpc::Status& status) {
          pb::AuthenticateResponse response;
          if (status.ok() && response.ParseFromString(ToString(sent_->response))) {
            if (absl::Status valid = CheckToken(response.token()); !valid.ok()) {
              return Finish(std::move(valid), WriteOutcome::kNotDone);
            }
            std::lock_guard lock(state_->mutex);
            state_->token = response.token();
          } else if (Contains(status.error_message(), "authentication is not enabled")) {
            std::lock_guard lock(state_->mutex);
            state_->authentication_off = true;
          } else if (status.error_message().starts_with(kNoMemberHere) &&
                     std::string_view(path_).starts_with("/kvd.v1.Admin/")) {
            // A process that is not a member issues no tokens, so send the password itself.
            send_password_ = true;
            return Send();
          } else if (ClassifyError(Kind::kRead, state_->StatusFrom(status).code(),
                                   status.error_message())
                         .retry) {
            return NotConnected(status);
          } else {
            return Finish(ToStatus(status), WriteOutcome::kNotDone);
          }
          Try();
        });
  }

  void Send() {
    Run(path_, request_, AttemptDeadline(), [this](const grpc::Status& status) {
      if (status.ok()) {
        state_->current.store(endpoint_index_);
        state_->has_succeeded = true;
        return Finish(absl::OkStatus(), WriteOutcome::kDone);
      }
      RetryDecision decision =
          ClassifyError(kind_, state_->StatusFrom(status).code(), status.error_message());
      // If the client has a receive limit, "received message larger than max" may be about the
      // response instead of the request. The write may then have been applied. The match skips the
      // first letter, which may be upper or lower case.
      if (kind_ == Kind::kWrite && state_->options.receive_bytes_max > 0 &&
          Contains(status.error_message(), "eceived message larger")) {
        decision.outcome = WriteOutcome::kUnknown;
      }
      if (state_->TokenIsStale(status.error_message()) && !renewed_token_) {
        renewed_token_ = true;
        state_->ForgetToken(sent_->token);
        return Try();
      }
      if (decision.retry) {
        // After a timeout, give the retry all the remaining time, because a slow request is more
        // likely than two hung servers.
        if (status.error_code() == grpc::StatusCode::DEADLINE_EXCEEDED) timed_out_once_ = true;
        if (status.error_code() == grpc::StatusCode::UNAVAILABLE && !endpoint().Connected()) {
          return NotConnected(status);
        }
        NoteFailure(status);
        return Next();
      }
      if (decision.outcome == WriteOutcome::kUnknown) state_->FailOverFrom(endpoint_index_);
      Finish(ToStatus(status), decision.outcome);
    });
  }

  Clock::time_point AttemptDeadline() const {
    if (kind_ == Kind::kWrite || timed_out_once_) return deadline_;
    return std::min(deadline_, Clock::now() + attempt_timeout_);
  }

  // Records why the current endpoint failed, for the error message of the call.
  void NoteFailure(const grpc::Status& status) {
    const auto says = [&status](std::string_view part) {
      return Contains(status.error_message(), part);
    };
    const bool closed = says("Socket closed") || says("Connection reset by peer") ||
                        says("Broken pipe") || says("Endpoint read failed");
    maybe_tls_rejected_[endpoint_index_] =
        endpoint().tls() && (closed || says(" alert ") || says("Unwrap failed"));
    if (status.error_code() == grpc::StatusCode::DEADLINE_EXCEEDED && !endpoint().Connected()) {
      // Connected() starts a connection attempt. Start them all now, so that the DNS lookups of the
      // endpoints run in parallel.
      for (const auto& each : state_->endpoints) each->Connected();
      if (endpoint().has_host_name()) {  // gRPC doesn't say which step timed out.
        reasons_[endpoint_index_] = "the DNS lookup or the connection timed out";
        return;
      }
    }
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
      reasons_[i] = state_->endpoints[i]->WhyRejected(timeout).value_or(reasons_[i]);
    }
  }

  // Handles a failure to reach the current endpoint, by trying the next one or by giving up.
  void NotConnected(const grpc::Status& status) {
    // Keep an earlier reason if this attempt only timed out.
    if (reasons_[endpoint_index_].empty() || status.error_code() == grpc::StatusCode::UNAVAILABLE) {
      NoteFailure(status);
    }
    // Give up early only if connections are refused. A slow server gets the whole timeout.
    bool refused = status.error_code() == grpc::StatusCode::UNAVAILABLE;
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
    return kUnreachableTag.AddTo(absl::UnavailableError(text), reasons_.front());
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
    endpoint().stub().UnaryCall(
        &sent_->context, path, grpc::StubOptions(), &sent_->request, &sent_->response,
        [self = shared_from_this(), then](grpc::Status status) { then(status); });
  }

  void Finish(absl::Status status, WriteOutcome outcome) {
    CallResult<std::string> answer;
    const std::string& why = state_->options.missing_credentials_message;
    const bool explain = !why.empty() && Message(status) == api::Error::kUserEmpty.text;
    answer.status = explain ? absl::Status(status.code(), why) : std::move(status);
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

absl::Status RpcClient::Check(const Options& options) {
  if (options.endpoints.empty()) {
    return absl::InvalidArgumentError("no endpoints specified; set --endpoints");
  }
  for (const std::string& endpoint : options.endpoints) {
    RETURN_IF_ERROR(ParseEndpoint(endpoint, options.tls).status());
  }
  RETURN_IF_ERROR(CheckToken(options.token));
  return CheckTlsOptions(options);
}

bool RpcClient::IsEncryptedOrListed(const Options& options, const std::string& endpoint) {
  const absl::StatusOr<Target> target = ParseEndpoint(endpoint, options.tls);
  if (!target.ok()) return false;
  return target->tls || std::ranges::any_of(options.endpoints, [&](const std::string& each) {
           const absl::StatusOr<Target> listed = ParseEndpoint(each, options.tls);
           return listed.ok() && !listed->tls && listed->address == target->address;
         });
}

RpcClient::RpcClient(Options options) : state_(std::make_unique<State>()) {
  state_->options = std::move(options);
  state_->token = state_->options.token;
  state_->password = state_->options.password;
  for (const std::string& endpoint : state_->options.endpoints) {
    auto target = ParseEndpoint(endpoint, state_->options.tls);
    if (!target.ok()) continue;  // Check() reports invalid endpoints.
    state_->endpoints.push_back(std::make_unique<Endpoint>(endpoint, *target, state_->options));
  }
}

RpcClient::~RpcClient() {
  std::unique_lock lock(state_->mutex);
  state_->drained.wait(lock, [this] { return state_->calls == 0; });
}

void RpcClient::CloseOldChannels() {
  for (const auto& endpoint : state_->endpoints) endpoint->CloseOldChannels();
}

std::optional<std::string> RpcClient::CauseOf(const absl::Status& error) const {
  return state_->options.diagnose ? state_->options.diagnose(error) : std::nullopt;
}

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

struct RpcClient::Stream::Call {
  enum Tag : int { kStarted, kRead, kWritten, kFinished };
  // gRPC returns a tag and never dereferences it. NOLINTNEXTLINE(performance-no-int-to-ptr)
  static void* TagOf(int tag) { return reinterpret_cast<void*>(static_cast<intptr_t>(tag)); }

  // Sends the next request if none is in flight.
  void WriteNext() {
    if (writing || writes_closed || queued_requests.empty()) return;
    writing = true;
    grpc::ByteBuffer buffer = ToBuffer(queued_requests.front());
    queued_requests.pop_front();
    stream->Write(buffer, TagOf(kWritten));
  }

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
  call_->stream =
      state_->endpoints[endpoint_]->stub().PrepareCall(&call_->context, path, &call_->queue);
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
  if (!call_->status.ok() && !call_->canceled) state_->FailOverFrom(endpoint_);
  if (state_->TokenIsStale(call_->status.error_message())) state_->ForgetToken(call_->token);
  return state_->StatusFrom(call_->status);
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

CallResult<std::string> RpcClient::StreamBytesAndWait(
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
    const WriteOutcome outcome = status.ok() ? WriteOutcome::kDone : WriteOutcome::kNotDone;
    return CallResult<std::string>{
        .status = std::move(status), .outcome = outcome, .endpoint = endpoint};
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
    const bool should_retry = !got_response && Clock::now() < start_deadline &&
                              ClassifyError(Kind::kRead, status.code(), Message(status)).retry;
    if (!should_retry) return answer(status, endpoint);
    last_error = Message(status);
    std::this_thread::sleep_until(std::min(start_deadline, Clock::now() + backoff));
  }
}

}  // namespace kv::client
