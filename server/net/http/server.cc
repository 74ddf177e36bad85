#include "server/net/http/server.h"

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "server/net/http/client_memory.h"
#include "server/net/http/listen_url.h"
#include "server/net/http/loop.h"

namespace kv::api {

HttpServer::HttpServer() = default;
HttpServer::~HttpServer() { Stop(absl::ZeroDuration()); }

absl::Status HttpServer::Start(Runtime* runtime, const HttpOptions& options, RpcMethods methods,
                               HttpRoutes routes) {
  if (options.listen_urls.empty()) {
    return InvalidArgument("no client URL to listen on; set --listen-client-urls");
  }
  std::vector<std::pair<Descriptor, std::function<void(Descriptor)>>> listeners;
  std::vector<std::string> urls = options.listen_urls;
  urls.insert(urls.end(), options.listen_http_urls.begin(), options.listen_http_urls.end());
  for (size_t i = 0; i < urls.size(); ++i) {
    const std::string& text = urls[i];
    Serves serves = Serves::kAll;
    if (!options.listen_http_urls.empty()) {
      serves = i < options.listen_urls.size() ? Serves::kOnlyGrpc : Serves::kOnlyHttp;
    }
    ASSIGN_OR_RETURN(const Url url, ParseListenUrl(text));
    const bool https = url.has_tls();
    if (https && options.tls == nullptr) {
      return InvalidArgument(
          "cannot listen on {}: no TLS certificate is configured; set --cert-file", text);
    }
    // An address may be listed with both http:// and https://. Port 0 is the exception, because it
    // picks a different port each time.
    const bool both_schemes = (url.port != 0 || url.is_unix()) &&
                              std::ranges::count(urls, url.WithTls(!https).Text()) > 0;
    if (both_schemes && !https) continue;  // The https:// listener serves both.
    ASSIGN_OR_RETURN(Listeners opened, OpenListeners(url));
    for (Descriptor& socket : opened.sockets) {
      listeners.emplace_back(std::move(socket), Acceptor(https, both_schemes, serves));
    }
    if (port_ == 0) port_ = opened.port;
    if (!https || handshaker_ != nullptr) continue;
    handshaker_ = std::make_unique<tls::Handshaker>(
        runtime, options.tls,
        tls::Handshaker::Options{
            .open_max = HandshakesMax(options),
            // Running handshakes get at most a quarter of the memory and connection limits.
            .running_max = std::min(options.memory_bytes_max / 4 / tls::Handshaker::kBytesMax,
                                    options.connections_max / 4),
            .timeout = options.handshake_timeout,
            .http2 = !methods.empty(),
            .on_evicted = [runtime, counts = options.counts](const RemoteAddress& from) {
              counts->rejections.Add(RecentRejections::Kind::kRejected, "TLS handshakes",
                                     {.address = from.text, .user = {}}, runtime->Uptime());
            }});
  }
  methods_ = std::move(methods);
  routes_ = std::move(routes);
  budget_ = options.budget;
  if (budget_ == nullptr) budget_ = std::make_shared<MemoryBudget>(options.memory_bytes_max);
  for (int i = 0; i < options.loops; ++i) {
    loops_.push_back(std::make_unique<HttpLoop>(runtime, options, &methods_, &routes_, budget_));
  }
  // The first loop accepts for all loops. If each loop had listeners of its own, the kernel would
  // leave some loops idle when there are few connections.
  for (auto& [socket, accept] : listeners) loops_[0]->Listen(std::move(socket), std::move(accept));
  return absl::OkStatus();
}

HttpLoop& HttpServer::NextLoop() { return *loops_[next_loop_++ % loops_.size()]; }

std::function<void(Descriptor)> HttpServer::Acceptor(bool with_tls, bool plaintext_ok,
                                                     Serves serves) {
  return [this, with_tls, plaintext_ok, serves](Descriptor socket) {
    if (!with_tls) return NextLoop().AddConnection({std::move(socket)}, serves);
    handshaker_->Accept(std::move(socket), plaintext_ok,
                        [this, serves](absl::StatusOr<tls::Established> connection) {
                          if (connection.ok()) {
                            NextLoop().AddConnection(*std::move(connection), serves);
                          }
                        });
  };
}

uint64_t HttpServer::client_bytes() const { return static_cast<uint64_t>(budget_->held_bytes()); }

void HttpServer::AskClientsToReconnect() {
  for (const auto& loop : loops_) loop->AskClientsToReconnect();
}

void HttpServer::Stop(absl::Duration grace) {
  for (const auto& loop : loops_) loop->BeginStop(grace);
  for (const auto& loop : loops_) loop->Join();
  handshaker_.reset();
  loops_.clear();
}

int ClientLoopCount(uint64_t processors) {
  constexpr uint64_t kLoopsMax = 8;
  return static_cast<int>(std::clamp<uint64_t>(processors / 2, 1, kLoopsMax));
}

}  // namespace kv::api
