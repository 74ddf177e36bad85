#include "tests/bench/counter_load.h"

#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdio>
#include <fstream>
#include <map>
#include <memory>
#include <stdexcept>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/strip.h"
#include "tests/bench/fields.h"
#include "tests/bench/figures.h"
#include "tests/bench/grpc_connection.h"
#include "tests/bench/sessions.h"

namespace kv::bench {
namespace {

class CounterLoad {
 public:
  explicit CounterLoad(const CounterPlan& plan)
      : plan_(plan), clients_(static_cast<size_t>(plan.clients)) {
    for (Client& client : clients_) {
      client.links.resize(plan.endpoints.size());
      client.request.set_key(plan.key);
    }
    Spread();
    if (!plan.identities) return;
    const auto sessions = OpenSessions({.endpoints = plan.endpoints}, clients_.size());
    for (size_t i = 0; i < clients_.size(); ++i) {
      *clients_[i].request.mutable_write_id() = sessions[i];
    }
  }
  CounterLoad(const CounterLoad&) = delete;

  // Returns the result of each increment, in the order in which they started.
  std::vector<int64_t> Run() {
    uint64_t next_input = 0;
    while (true) {
      const uint64_t now = Now();
      if (now >= next_input) {
        if (!ReadCommands()) return std::move(values_);
        next_input = now + kInputInterval;
      }
      for (Client& client : clients_) Step(client, now);
      const bool cut = std::exchange(cut_, false);
      if (!poller_.Poll(cut ? now : next_input) || cut) CloseLinks(cut);
    }
  }

 private:
  static constexpr uint64_t kAttemptTimeout = kSecond;
  static constexpr uint64_t kRetryPause = 20 * kMillisecond;
  static constexpr uint64_t kInputInterval = 5 * kMillisecond;

  struct Link {
    std::unique_ptr<Connection> connection;
    bool has_responded = false;  // Until then, a lost connection may just have been refused.
  };

  struct Client {
    enum class State : uint8_t { kIdle, kWaiting, kRetrying };
    State state = State::kIdle;
    uint64_t due = 0;  // When the attempt times out, or when the retry is sent.
    std::vector<Link> links;
    size_t member = 0;
    kvd::v1::IncrementRequest request;
    size_t increment = 0;  // An index of `values_`.
    uint64_t attempt = 0;  // Counts through all increments.
    // The highest value that any client had received when the increment and the attempt started.
    int64_t highest_before_increment = 0;
    int64_t highest_before_attempt = 0;
  };
  using State = Client::State;

  struct Attempt {
    size_t increment;
    uint64_t number;
    size_t member;
  };

  void Step(Client& client, uint64_t now) {
    if (client.state == State::kIdle) {
      if (values_.size() >= allowed_) return;
      client.increment = values_.size();
      values_.push_back(0);
      client.highest_before_increment = highest_;
      if (plan_.identities) {
        kvd::v1::WriteId& id = *client.request.mutable_write_id();
        id.set_sequence(id.sequence() + 1);
      }
      Send(client, now);
    } else if (now >= client.due && client.state == State::kRetrying) {
      Send(client, now);
    } else if (now >= client.due) {
      ++unknown_;
      RetryLater(client);
    }
  }

  static void RetryLater(Client& client) {
    client.state = State::kRetrying;
    client.due = Now() + kRetryPause;
    client.member = (client.member + 1) % client.links.size();
  }

  void Send(Client& client, uint64_t now) {
    Link& link = client.links[client.member];
    if (!link.connection) {
      link.connection = std::make_unique<Connection>(poller_, plan_.endpoints[client.member]);
      if (!link.connection->OpenWithoutWaiting().empty()) {
        link = {};
        RetryLater(client);
        return;
      }
    }
    client.state = State::kWaiting;
    client.due = now + kAttemptTimeout;
    client.highest_before_attempt = highest_;
    const Attempt attempt{client.increment, ++client.attempt, client.member};
    link.connection->Call("/kvd.v1.KV/Increment", client.request.SerializeAsString(),
                          [this, &client, attempt](int status, std::string_view response) {
                            OnEnd(client, attempt, status, response);
                          });
  }

  void OnEnd(Client& client, const Attempt& attempt, int status, std::string_view response) {
    Link& link = client.links[attempt.member];
    if (status >= 0) link.has_responded = true;
    const bool awaited = client.state == State::kWaiting && client.attempt == attempt.number;
    if (status == 0) {
      const int64_t value =
          FindField(response, kvd::v1::IncrementResponse::kValueFieldNumber).number;
      int64_t& first = values_[attempt.increment];
      if (first == 0) first = value;
      if (first != value) ++differing_;
      if (awaited) Finish(client, value);
    } else if (awaited) {
      if (status >= 0) ++errors_[std::to_string(status)];
      if (status < 0 && link.has_responded) ++unknown_;
      RetryLater(client);
    }
  }

  void Finish(Client& client, int64_t value) {
    if (value <= client.highest_before_increment) ++stale_;
    if (value <= client.highest_before_attempt) ++replayed_;
    highest_ = std::max(highest_, value);
    ++done_;
    client.state = State::kIdle;
  }

  // Closes the connections that were lost, or all.
  void CloseLinks(bool all) {
    for (Client& client : clients_) {
      for (Link& link : client.links) {
        if (!link.connection || !(all || link.connection->lost())) continue;
        link.connection->Abort();
        link = {};
      }
    }
  }

  void Spread() {
    for (size_t i = 0; i < clients_.size(); ++i) clients_[i].member = i % plan_.endpoints.size();
  }

  // Returns false at the end of the input.
  bool ReadCommands() {
    pollfd input{.fd = STDIN_FILENO, .events = POLLIN, .revents = 0};
    if (poll(&input, 1, 0) <= 0) return true;
    std::array<char, 256> bytes;
    const ssize_t got = read(STDIN_FILENO, bytes.data(), bytes.size());
    if (got <= 0) return false;
    for (const char byte : std::string_view(bytes.data(), static_cast<size_t>(got))) {
      if (byte == '\n') {
        Execute(std::exchange(line_, {}));
      } else {
        line_ += byte;
      }
    }
    return true;
  }

  void Execute(const std::string& line) {
    absl::string_view rest = line;
    if (line == "spread") {
      Spread();
    } else if (line == "cut") {
      cut_ = true;
    } else if (line != "status" &&
               !(absl::ConsumePrefix(&rest, "allow ") && absl::SimpleAtoi(rest, &allowed_))) {
      throw std::runtime_error("unknown command '" + line + "'; see counter_load.h");
    }
    const Json counts = {{"done", done_},   {"unknown", unknown_},     {"replayed", replayed_},
                         {"stale", stale_}, {"differing", differing_}, {"errors", errors_}};
    std::printf("%s\n", counts.dump().c_str());
    std::fflush(stdout);
  }

  const CounterPlan& plan_;
  Poller poller_;
  std::vector<Client> clients_;
  std::vector<int64_t> values_;  // 0 until an attempt has succeeded.
  int64_t highest_ = 0;
  std::string line_;
  uint64_t allowed_ = 0;
  bool cut_ = false;

  uint64_t done_ = 0;
  uint64_t unknown_ = 0;    // Attempts that timed out or lost their connection.
  uint64_t replayed_ = 0;   // Results that are older than their attempt, so an earlier one applied.
  uint64_t stale_ = 0;      // Results that are older than their increment. Must stay 0.
  uint64_t differing_ = 0;  // Attempts whose result differs from that of another one. Must stay 0.
  std::map<std::string, uint64_t> errors_;  // Of attempts that a client waited for, by gRPC status.
};

}  // namespace

void RunCounter(const CounterPlan& plan) {
  std::ofstream file(plan.values_file);
  if (!file) throw std::runtime_error("cannot create " + plan.values_file);
  for (const int64_t value : CounterLoad(plan).Run()) file << value << '\n';
  if (!file.flush()) throw std::runtime_error("cannot write " + plan.values_file);
}

}  // namespace kv::bench
