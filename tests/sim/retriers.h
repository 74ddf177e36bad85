// Sends native writes with a WriteId, and retries them blindly over an unreliable network.
//
// Requests and responses are dropped, duplicated and delayed, and each copy of a request reaches a
// random member. All attempts of a write are one operation of the history, so CheckHistory verifies
// that it took effect once. This class checks what the attempts are told.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "tests/sim/client.h"

namespace kv::sim {

struct RetryOptions {
  // These apply to requests and responses alike.
  uint64_t loss_permille = 0;
  uint64_t repeat_permille = 0;
  uint64_t late_permille = 0;
  Time late_max = kSecond;
  Delay interval;  // Between attempts. It may be shorter than a successful attempt.
};

class Retriers {
 public:
  Retriers(Cluster* cluster, History* history, const RetryOptions& options)
      : cluster_(cluster), history_(history), scheduler_(cluster->scheduler()), options_(options) {}

  // Starts a native write, and calls `done` when its client has the final result or gives up. If no
  // session is idle, it starts to open one and returns false instead.
  bool TryWrite(const Request& request, const History::Done& done);
  // Makes the clients give up instead of retrying. Delayed messages still arrive.
  void Stop() { stopped_ = true; }
  // Whether no message is in transit and no call is open.
  bool idle() const { return pending_ == 0; }

  // Sends the latest write of each session to `host` over a reliable network, unless an earlier
  // call of this function has yielded its result. Returns whether there was anything to send.
  bool ConfirmLatestWrites(Host& host);

 private:
  struct Write;
  struct Session {
    std::string token;
    uint64_t id = 0;
    uint64_t sequence = 0;
    Write* latest = nullptr;
    bool expired = false;
  };
  struct Write {
    OperationId id = 0;
    Session* session = nullptr;
    uint64_t sequence = 0;
    bool waits = true;  // Its client has no result and hasn't given up.
    bool confirmed = false;
    std::optional<std::string> result = {};  // Describes the first final result.
  };
  using Respond = std::function<void(const absl::Status& status, const std::string& response)>;

  void OpenSession();
  Session* TakeSession();
  void Retry(Write& write, uint64_t attempts_left);
  void Release(Write& write);
  // Returns whether the response is the final result, or says that kvd no longer knows it.
  bool Receive(Write& write, const absl::Status& status, const std::string& response);
  void RecordResult(Write& write, const absl::Status& status, const Operation& decoded);

  // Runs `arrive` after a delay, never, or several times.
  void Transmit(const std::function<void()>& arrive);
  void Send(const Write& write, Host& host, const Respond& respond);
  void Call(Host& host, std::string_view path, OperationId id, std::string message,
            const Respond& respond);

  Cluster* const cluster_;
  History* const history_;
  Scheduler& scheduler_;
  const RetryOptions options_;
  std::deque<Session> sessions_;
  std::deque<Write> writes_;
  std::vector<Session*> pool_;  // The idle sessions. The most recently used is last.
  Time next_open_ = 0;
  uint64_t pending_ = 0;
  bool stopped_ = false;
};

}  // namespace kv::sim
