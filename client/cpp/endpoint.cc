#include "client/cpp/endpoint.h"

#include <arpa/inet.h>
#include <grpcpp/create_channel.h>
#include <grpcpp/security/credentials.h>

#include <algorithm>
#include <deque>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "base/file.h"
#include "base/status.h"
#include "base/text.h"
#include "base/x509/certificates.h"
#include "client/cpp/tls_channel.h"

namespace kv::client {
namespace {

// How long Endpoint::WhyRejected caches its result.
constexpr auto kRejectionCacheMaxAge = std::chrono::seconds(10);
// The minimum interval for rereading the TLS files.
constexpr auto kTlsRereadInterval = std::chrono::milliseconds(100);
// How long a connection must have served no call before an error replaces it. This is just under
// the shortest timeout that SplitTimeout gives an attempt.
constexpr auto kReconnectAfter = std::chrono::milliseconds(900);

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

}  // namespace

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

std::string Reread(const std::string& path, const std::string& old) {
  const std::string content = tls::ReadKeyFile(path).value_or(tls::File()).content;
  return content.empty() ? old : content;
}

Endpoint::Endpoint(std::string name, Target target, Options options)
    : name_(std::move(name)),
      target_(std::move(target)),
      options_(std::move(options)),
      hosts_target_(TargetInHostsFile(target_.url)),
      channel_(OpenChannel(options_, target_, hosts_target_)) {}

void Endpoint::Refresh() {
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
  if (renewed || hosts_target_ != old_target) ReplaceChannel();
}

void Endpoint::Reconnect(const grpc::Channel& failed) {
  std::lock_guard lock(channel_mutex_);
  if (channel_.get() != &failed || Clock::now() - last_success_.load() < kReconnectAfter) return;
  // A channel that is still connecting moves on to the host's next address by itself, whereas a new
  // one would start over with the first.
  if (channel_->GetState(/*try_to_connect=*/false) == GRPC_CHANNEL_READY) ReplaceChannel();
}

void Endpoint::ReplaceChannel() {
  last_success_ = Clock::now();
  old_channels_.push_back(std::exchange(channel_, OpenChannel(options_, target_, hosts_target_)));
}

void Endpoint::CloseOldChannels() {
  // Declared before the lock, so that the channels are destroyed after the mutex is released.
  std::vector<std::shared_ptr<grpc::Channel>> unused;
  std::lock_guard lock(channel_mutex_);
  for (auto& channel : old_channels_) {
    if (channel.use_count() == 1) unused.push_back(std::exchange(channel, nullptr));
  }
  std::erase(old_channels_, nullptr);
}

std::optional<std::string> Endpoint::WhyRejected(std::chrono::seconds timeout) {
  std::lock_guard lock(mutex_);
  if (Clock::now() >= rejection_expiry_) {
    rejection_ = ProbeTlsRejection(options(), target_.url, timeout);
    rejection_expiry_ = Clock::now() + kRejectionCacheMaxAge;
  }
  return rejection_;
}

}  // namespace kv::client
