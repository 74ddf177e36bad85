#include "server/http/server.h"

#include <algorithm>
#include <iterator>
#include <utility>

#include "server/http/client_memory.h"
#include "server/http/connection.h"
#include "server/http/listen_url.h"
#include "server/http/loop.h"
#include "storage/status.h"

namespace kv::api {

HttpServer::HttpServer() = default;
HttpServer::~HttpServer() { Stop(absl::ZeroDuration()); }

absl::Status HttpServer::Start(Runtime* runtime, const HttpOptions& options, RpcMethods methods,
                               HttpRoutes routes) {
  if (options.listen_urls.empty()) {
    return MakeStatus(absl::StatusCode::kInvalidArgument,
                      "no URL to serve clients on; set --listen-client-urls");
  }
  std::vector<Descriptor> sockets;
  for (const std::string& text : options.listen_urls) {
    ASSIGN_OR_RETURN(const Url url, ParseListenUrl(text));
    ASSIGN_OR_RETURN(Listeners listeners, OpenListeners(url));
    std::ranges::move(listeners.sockets, std::back_inserter(sockets));
    if (port_ == 0) port_ = listeners.port;
  }
  methods_ = std::move(methods);
  routes_ = std::move(routes);
  budget_ = std::make_shared<MemoryBudget>(options.memory_bytes_max);
  for (int i = 0; i < options.loops; ++i) {
    loops_.push_back(std::make_unique<HttpLoop>(runtime, options, &methods_, &routes_, budget_));
  }
  // The first loop accepts for all loops. If each loop had listeners of its own, the kernel would
  // leave some loops idle when there are few connections.
  for (size_t i = 1; i < loops_.size(); ++i) loops_[i]->Start({}, nullptr);
  loops_[0]->Start(std::move(sockets), [this, next = size_t{0}](Descriptor socket) mutable {
    loops_[next++ % loops_.size()]->Adopt(std::move(socket));
  });
  return absl::OkStatus();
}

uint64_t HttpServer::client_bytes() const { return static_cast<uint64_t>(budget_->held_bytes()); }

void HttpServer::Stop(absl::Duration grace) {
  for (const auto& loop : loops_) loop->BeginStop(grace);
  for (const auto& loop : loops_) loop->Join();
  loops_.clear();
}

int FrontLoops(uint64_t processors) {
  constexpr uint64_t kMost = 8;
  return static_cast<int>(std::clamp<uint64_t>(processors / 2, 1, kMost));
}

}  // namespace kv::api
