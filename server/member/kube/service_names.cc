#include "server/member/kube/service_names.h"

// Silence deprecation warnings of newer c-ares releases. Debian 12 lacks the replacement API.
#define CARES_NO_DEPRECATED
#include <ares.h>
#include <arpa/nameser.h>
#include <poll.h>

#include <array>
#include <memory>
#include <optional>
#include <set>

#include "base/status.h"

namespace kv::kube {
namespace {

constexpr int kDnsQueryTimeoutMs = 1000;
constexpr absl::Duration kShutdownPollInterval = absl::Milliseconds(100);

struct Answer {
  int status = ARES_SUCCESS;
  std::set<std::string> names;
};

// Parses an SRV response. The first label of each target host is the name of a pod.
Answer ReadRecords(int status, const unsigned char* bytes, int size) {
  Answer answer{.status = status, .names = {}};
  ares_srv_reply* records = nullptr;
  if (status == ARES_SUCCESS) answer.status = ares_parse_srv_reply(bytes, size, &records);
  for (const ares_srv_reply* record = records; record != nullptr; record = record->next) {
    const std::string_view host = record->host;
    answer.names.emplace(host.substr(0, host.find('.')));
  }
  if (records != nullptr) ares_free_data(records);
  return answer;
}

// Waits up to `step` for network events, and lets the resolver process them.
void ProcessEvents(ares_channel channel, absl::Duration step) {
  std::array<ares_socket_t, ARES_GETSOCK_MAXNUM> sockets{};
  const int bits = ares_getsock(channel, sockets.data(), static_cast<int>(sockets.size()));
  std::vector<pollfd> poll_fds;
  for (size_t i = 0; i < sockets.size(); ++i) {
    const bool reads = ARES_GETSOCK_READABLE(bits, i) != 0;
    const bool writes = ARES_GETSOCK_WRITABLE(bits, i) != 0;
    const int events = (reads ? POLLIN : 0) | (writes ? POLLOUT : 0);
    if (events != 0) poll_fds.push_back({sockets[i], static_cast<short>(events), 0});
  }
  poll(poll_fds.data(), poll_fds.size(), static_cast<int>(absl::ToInt64Milliseconds(step)));
  for (const pollfd& each : poll_fds) {
    const bool failed = (each.revents & (POLLERR | POLLHUP)) != 0;
    ares_process_fd(channel, (each.revents & POLLIN) != 0 || failed ? each.fd : ARES_SOCKET_BAD,
                    (each.revents & POLLOUT) != 0 ? each.fd : ARES_SOCKET_BAD);
  }
  ares_process_fd(channel, ARES_SOCKET_BAD, ARES_SOCKET_BAD);  // Repeats queries that timed out.
}

}  // namespace

void ServiceNames::Read(
    absl::AnyInvocable<void(absl::StatusOr<std::vector<std::string>>) &&> done) {
  worker_->Run([this] { return ReadNow(); }, std::move(done));
}

absl::StatusOr<std::vector<std::string>> ServiceNames::ReadNow() const {
  const auto failed = [this](std::string_view why) {
    return Unavailable("cannot resolve the SRV records of {}: {}", options_.record, why);
  };
  // Declared before the channel, because destroying the channel runs a pending callback, which sets
  // `answer`.
  std::optional<Answer> answer;
  ares_options settings{};
  settings.timeout = kDnsQueryTimeoutMs;
  ares_channel channel = nullptr;
  if (const int init_status = ares_init_options(&channel, &settings, ARES_OPT_TIMEOUTMS);
      init_status != ARES_SUCCESS) {
    return failed(ares_strerror(init_status));
  }
  const std::unique_ptr<std::remove_pointer_t<ares_channel>, decltype(&ares_destroy)> owned(
      channel, ares_destroy);
  if (!options_.servers.empty()) {
    const int set = ares_set_servers_ports_csv(channel, options_.servers.c_str());
    if (set != ARES_SUCCESS) return failed(ares_strerror(set));
  }
  ares_search(
      channel, options_.record.c_str(), ns_c_in, ns_t_srv,
      [](void* to, int status, int, unsigned char* bytes, int size) {
        static_cast<std::optional<Answer>*>(to)->emplace(ReadRecords(status, bytes, size));
      },
      &answer);
  const absl::Duration deadline = runtime_->Uptime() + options_.timeout;
  while (!answer && !worker_->stopping() && runtime_->Uptime() < deadline) {
    ProcessEvents(channel, kShutdownPollInterval);
  }
  if (!answer) return failed("timeout");
  if (answer->status != ARES_SUCCESS) return failed(ares_strerror(answer->status));
  return std::vector(answer->names.begin(), answer->names.end());
}

}  // namespace kv::kube
