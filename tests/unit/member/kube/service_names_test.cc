// ServiceNames against fake DNS servers on loopback, some of which fail.
#include <arpa/inet.h>
#include <fmt/format.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <functional>
#include <future>
#include <string>
#include <thread>
#include <vector>

#include "base/runtime/thread_runtime.h"
#include "base/status.h"
#include "server/member/kube/service_names.h"

namespace kv::kube {
namespace {

using Names = std::vector<std::string>;

std::string U16(size_t number) {
  return {static_cast<char>(number >> 8), static_cast<char>(number & 0xff)};
}

// The wire format of a DNS name (RFC 1035, 3.1).
std::string Labels(std::string_view name) {
  std::string bytes;
  while (!name.empty()) {
    const size_t end = std::min(name.find('.'), name.size());
    bytes += static_cast<char>(end);
    bytes += name.substr(0, end);
    name.remove_prefix(std::min(end + 1, name.size()));
  }
  return bytes + '\0';
}

struct Reply {
  bool silent = false;
  int code = 0;  // 3: NXDOMAIN.
  Names targets{};
};

// A fake DNS server. Responses over 512 bytes are truncated on UDP and complete on TCP.
class NameServer {
 public:
  // `says` returns the reply for a name, which has no final dot.
  explicit NameServer(std::function<Reply(const std::string& name)> says)
      : says_(std::move(says)), tcp_(Open(SOCK_STREAM, 0)), udp_(Open(SOCK_DGRAM, PortOf(tcp_))) {
    REQUIRE(listen(tcp_, 8) == 0);
    thread_ = std::thread([this] { Serve(); });
  }
  ~NameServer() {
    over_ = true;
    thread_.join();
    close(tcp_);
    close(udp_);
  }
  std::string address() const { return fmt::format("127.0.0.1:{}", PortOf(tcp_)); }
  int over_tcp() const { return over_tcp_; }

 private:
  static int Open(int type, uint16_t port) {
    const int fd = socket(AF_INET, type | SOCK_CLOEXEC, 0);
    sockaddr_in at{};
    at.sin_family = AF_INET;
    at.sin_port = htons(port);
    at.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    REQUIRE(bind(fd, reinterpret_cast<sockaddr*>(&at), sizeof at) == 0);
    return fd;
  }
  static uint16_t PortOf(int fd) {
    sockaddr_in at{};
    socklen_t size = sizeof at;
    getsockname(fd, reinterpret_cast<sockaddr*>(&at), &size);
    return ntohs(at.sin_port);
  }

  void Serve() {
    while (!over_) {
      pollfd ready[] = {{udp_, POLLIN, 0}, {tcp_, POLLIN, 0}};
      poll(ready, 2, 20);
      if (ready[0].revents != 0) ServeUdp();
      if (ready[1].revents != 0) ServeTcp();
    }
  }
  void ServeUdp() {
    std::string question(512, '\0');
    sockaddr_in from{};
    socklen_t size = sizeof from;
    const ssize_t got = recvfrom(udp_, question.data(), question.size(), 0,
                                 reinterpret_cast<sockaddr*>(&from), &size);
    question.resize(static_cast<size_t>(std::max<ssize_t>(got, 0)));
    const std::string answer = AnswerTo(question, 512);
    if (answer.empty()) return;
    (void)!sendto(udp_, answer.data(), answer.size(), 0, reinterpret_cast<sockaddr*>(&from), size);
  }
  void ServeTcp() {
    const int fd = accept(tcp_, nullptr, nullptr);
    std::string question(514, '\0');
    const ssize_t got = recv(fd, question.data(), question.size(), 0);
    if (got > 2) {
      ++over_tcp_;
      const std::string answer = AnswerTo(question.substr(2, static_cast<size_t>(got) - 2), 65535);
      const std::string framed = U16(answer.size()) + answer;
      (void)!send(fd, framed.data(), framed.size(), MSG_NOSIGNAL);
    }
    close(fd);
  }

  std::string AnswerTo(const std::string& question, size_t bytes_max) const {
    std::string name;
    size_t at = 12;
    while (at < question.size() && question[at] != 0) {
      const size_t length = static_cast<unsigned char>(question[at]);
      name += (name.empty() ? "" : ".") + question.substr(at + 1, length);
      at += length + 1;
    }
    const Reply reply = says_(name);
    if (reply.silent || at + 5 > question.size()) return "";
    std::string records;
    for (const std::string& target : reply.targets) {
      const std::string data = U16(0) + U16(100) + U16(2380) + Labels(target);
      records += U16(0xc00c) + U16(33) + U16(1) + U16(0) + U16(5) + U16(data.size()) + data;
    }
    const std::string asked = question.substr(12, at + 5 - 12);
    const bool fits = 12 + asked.size() + records.size() <= bytes_max;
    const size_t flags = 0x8180U | static_cast<size_t>(reply.code) | (fits ? 0U : 0x200U);
    return question.substr(0, 2) + U16(flags) + U16(1) + U16(fits ? reply.targets.size() : 0) +
           U16(0) + U16(0) + asked + (fits ? records : "");
  }

  const std::function<Reply(const std::string& name)> says_;
  const int tcp_;
  const int udp_;
  std::atomic<bool> over_ = false;
  std::atomic<int> over_tcp_ = 0;
  std::thread thread_;
};

constexpr char kRecord[] = "_peer._tcp.kvd-peer.default.svc.cluster.local";

absl::StatusOr<Names> Read(const NameServer& server, absl::Duration timeout = absl::Seconds(60)) {
  ThreadRuntime runtime;
  Worker worker(&runtime);
  ServiceNames names(&runtime, &worker,
                     {.record = kRecord, .servers = server.address(), .timeout = timeout});
  std::promise<absl::StatusOr<Names>> answer;
  names.Read([&answer](absl::StatusOr<Names> got) { answer.set_value(std::move(got)); });
  return answer.get_future().get();
}

std::string TargetOf(const std::string& pod) { return pod + ".kvd-peer.default.svc.cluster.local"; }

TEST_CASE("the pod name is the first label of the SRV target") {
  const NameServer server([](const std::string& name) {
    if (name != kRecord) return Reply{.code = 3};
    return Reply{.targets = {TargetOf("kvd-2"), TargetOf("kvd-0"), TargetOf("kvd-2")}};
  });
  const absl::StatusOr<Names> names = Read(server);
  INFO(Message(names.status()));
  REQUIRE(names.ok());
  CHECK(*names == Names{"kvd-0", "kvd-2"});
  CHECK(server.over_tcp() == 0);
}

TEST_CASE("a response that is too large for UDP is read over TCP") {
  Names pods;
  for (int n = 100; n < 160; ++n) pods.push_back(fmt::format("kvd-{}", n));
  const NameServer server([&pods](const std::string&) {
    Reply reply;
    for (const std::string& pod : pods) reply.targets.push_back(TargetOf(pod));
    return reply;
  });
  const absl::StatusOr<Names> names = Read(server);
  INFO(Message(names.status()));
  REQUIRE(names.ok());
  CHECK(*names == pods);
  CHECK(server.over_tcp() > 0);
}

TEST_CASE("a missing record, an empty response and a timeout are errors") {
  const NameServer none([](const std::string&) { return Reply{.code = 3}; });
  CHECK(Message(Read(none).status()).find(kRecord) != std::string::npos);
  const NameServer empty([](const std::string&) { return Reply{}; });
  CHECK_FALSE(Read(empty).ok());
  const NameServer silent([](const std::string&) { return Reply{.silent = true}; });
  CHECK(Message(Read(silent, absl::Milliseconds(300)).status()).find("timeout") !=
        std::string::npos);
}

TEST_CASE("a shutdown does not wait for the network") {
  const NameServer silent([](const std::string&) { return Reply{.silent = true}; });
  ThreadRuntime runtime;
  Worker worker(&runtime);
  ServiceNames names(
      &runtime, &worker,
      {.record = kRecord, .servers = silent.address(), .timeout = absl::InfiniteDuration()});
  names.Read([](const absl::StatusOr<Names>&) {});
  worker.Stop();
}

}  // namespace
}  // namespace kv::kube
