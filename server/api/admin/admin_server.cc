#include "server/api/admin/admin_server.h"

#include <fmt/format.h>

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string_view>
#include <utility>

#include "base/status.h"
#include "base/version.h"
#include "server/api/limits/throttle.h"
#include "server/net/http/plain_http.h"
#include "storage/disk/disk_watch.h"

namespace kv::api {
namespace {

constexpr std::string_view kJson = "application/json";
constexpr std::string_view kPrometheus = "text/plain; version=0.0.4; charset=utf-8";
constexpr uint64_t kRunningPerRoute = 16;

std::string_view NameOf(ProbeKind kind) { return kind == ProbeKind::kLive ? "livez" : "readyz"; }

// Whether the query has `exclude=NAME`.
bool Excludes(const HttpRequest& request, std::string_view name) {
  const auto [at, end] = request.query.equal_range("exclude");
  return std::any_of(at, end, [name](const auto& entry) { return entry.second == name; });
}

// Returns lines for /readyz?verbose about a slow disk or a shortage of file descriptors. They are
// only informational: the probes alone decide whether the member is ready.
std::string Remarks() {
  std::string lines;
  if (const std::optional<DiskHang> hang = FindDiskHang()) {
    lines += fmt::format("[ ]disk is slow: {}\n", hang->text);
  }
  if (const uint64_t shortages = DescriptorShortages(); shortages > 0) {
    lines += fmt::format(
        "[ ]connections: too many open files {} times since startup; raise the limit (ulimit -n)\n",
        shortages);
  }
  return lines;
}

}  // namespace

HttpRoutes AdminServer::Routes(const std::string& console_folder) {
  HttpRoutes routes;
  if (options_.console) routes = options_.console(console_folder);
  for (const ProbeKind kind : {ProbeKind::kLive, ProbeKind::kReady}) {
    const HttpHandler handler = std::bind_front(&AdminServer::AnswerProbes, this, kind);
    routes[fmt::format("/{}", NameOf(kind))] = handler;
    routes[fmt::format("/{}/", NameOf(kind))] = handler;
  }
  routes["/health"] = std::bind_front(&AdminServer::AnswerHealth, this);
  routes["/startupz"] = [this](const HttpRequest&, HttpRespond respond) {
    const bool started = started_ || (options_.idle && options_.idle());
    std::move(respond)(started
                           ? HttpResponse{200, "ok\n"}
                           : HttpResponse{503, "[-]started failed: the storage is not open yet\n"});
  };
  routes["/version"] = [](const HttpRequest&, HttpRespond respond) {
    std::move(respond)({200,
                        fmt::format(R"({{"etcdserver":"{}","etcdcluster":"{}","storage":"{}"}})",
                                    kApiVersion, kClusterVersion, kClusterVersion),
                        kJson});
  };
  routes["/metrics"] = [this](const HttpRequest&, HttpRespond respond) {
    std::move(respond)({200, metrics_->Scrape(), kPrometheus});
  };
  return routes;
}

// Wraps `handler` so that it runs on `routes_loop_`, with at most kRunningPerRoute requests in
// progress. Each route has its own throttle, so that a flood of /metrics requests does not delay
// the health probes.
HttpHandler AdminServer::OnRoutesThread(HttpHandler handler) {
  return [this, handler = std::move(handler), throttle = std::make_shared<Throttle>()](
             const HttpRequest& request, HttpRespond respond) {
    auto begin = [=, this, respond = std::move(respond)](Throttle::Ticket ticket) mutable {
      if (ticket == nullptr) return;  // The client has disconnected.
      // Hold the ticket until the response is sent. The throttle must outlive the ticket, which the
      // pair ensures by destroying its second element first.
      HttpRespond release = [held = std::pair(throttle, std::move(ticket)),
                             respond = std::move(respond)](HttpResponse response) mutable {
        std::move(respond)(std::move(response));
        held.second = nullptr;
      };
      routes_loop_->Post(std::bind_front(handler, request, std::move(release)));
    };
    const Call placeholder;  // Acquire needs a Call, but `request.call` may be null.
    throttle->Acquire(request.call != nullptr ? *request.call : placeholder,
                      Throttle::kCostMax / kRunningPerRoute, std::move(begin));
  };
}

HttpRoutes AdminServer::RoutesForClientPort() {
  HttpRoutes routes = Routes("/ui/");
  for (auto& [path, handler] : routes) handler = OnRoutesThread(std::move(handler));
  return routes;
}

void AdminServer::Stop() {
  server_.Stop(absl::ZeroDuration());
  routes_loop_->Stop();
}

absl::Status AdminServer::Start() {
  if (options_.urls.empty()) return absl::OkStatus();
  HttpOptions http;
  http.listen_urls = options_.urls;
  http.tls = options_.tls;
  http.serves_pages = true;
  http.thread_name = "admin";
  http.connections_max = options_.connections_max;
  http.handshake_timeout = http.idle_call_timeout = options_.request_timeout;
  http.handler_timeout = options_.probe_timeout;
  http.budget = options_.budget;
  HttpRoutes routes = Routes("/");
  routes["/metrics"] = OnRoutesThread(std::move(routes["/metrics"]));
  return server_.Start(runtime_, http, {}, std::move(routes));
}

// /livez and /readyz run all probes of their kind; /readyz/NAME runs only the probe NAME.
void AdminServer::AnswerProbes(ProbeKind kind, const HttpRequest& request, HttpRespond respond) {
  const size_t slash = request.path.rfind('/');
  // Empty unless the path names a single probe.
  const std::string only = slash == 0 ? std::string() : request.path.substr(slash + 1);
  if (!only.empty() && !probes_.Has(kind, only)) {
    return std::move(respond)({404, "404 page not found\n"});
  }
  std::string stopping;
  if (kind == ProbeKind::kReady && options_.stopping) stopping = options_.stopping();
  probes_.Ask(
      kind,
      [&](std::string_view name) { return only.empty() ? !Excludes(request, name) : name == only; },
      [metrics = metrics_, kind, verbose = request.query.contains("verbose"),
       stopping = std::move(stopping),
       respond = std::move(respond)](Probes::Answers answers) mutable {
        std::string lines;
        bool all_ok = true;
        for (const Probes::Answer& answer : answers) {
          // During startup and shutdown, the only answer is a failure named kClosed. /livez must
          // still succeed then, so it ignores that failure.
          const bool ok =
              answer.status.ok() || (kind == ProbeKind::kLive && answer.name == Probes::kClosed);
          all_ok = all_ok && ok;
          metrics->CountProbe(NameOf(kind), answer.name, ok);
          lines += ok ? fmt::format("[+]{} ok\n", answer.name)
                      : fmt::format("[-]{} failed: {}\n", answer.name, Message(answer.status));
        }
        if (kind == ProbeKind::kReady) lines += Remarks();
        if (!stopping.empty()) lines += fmt::format("[ ]shutdown is waiting for: {}\n", stopping);
        if (!all_ok) {
          std::move(respond)({503, lines + "\n"});
        } else {
          std::move(respond)({200, verbose ? lines + "ok\n" : "ok\n"});
        }
      });
}

void AdminServer::AnswerHealth(const HttpRequest& request, HttpRespond respond) {
  const auto serializable = request.query.find("serializable");
  const ProbeKind kind = serializable != request.query.end() && serializable->second == "true"
                             ? ProbeKind::kHealthSerializable
                             : ProbeKind::kHealth;
  probes_.Ask(
      kind,
      [&request](std::string_view name) {  // Only alarms can be excluded.
        const bool is_alarm = name == "NOSPACE" || name == "CORRUPT";
        return !is_alarm || !Excludes(request, name);
      },
      [metrics = metrics_, kind, respond = std::move(respond)](Probes::Answers answers) mutable {
        // Older kubeadm versions use /health?serializable=true as the liveness probe. Like /livez,
        // it must pass during startup, so drop the kClosed ("not serving") failure.
        if (kind == ProbeKind::kHealthSerializable)
          std::erase_if(answers, [](const auto& answer) { return answer.name == Probes::kClosed; });
        const auto first_failure = std::find_if(
            answers.begin(), answers.end(), [](const auto& answer) { return !answer.status.ok(); });
        metrics->CountHealth(first_failure == answers.end());
        if (first_failure == answers.end()) {
          return std::move(respond)({200, R"({"health":"true","reason":""})", kJson});
        }
        std::move(respond)({503,
                            fmt::format("{{\"health\":\"false\",\"reason\":{}}}\n",
                                        QuoteJson(Message(first_failure->status))),
                            kJson});
      });
}

}  // namespace kv::api
