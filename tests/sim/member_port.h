// The services of a simulated member, and calls to them in memory.
//
// The services are the product's ServiceSet. MemberPort takes the place of server/net/http: it
// starts calls, carries their encoded messages, and counts what they hold in the product's
// MemoryBudget. Each call has a connection of its own, which closes when the budget sheds it.
#pragma once

#include <atomic>
#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "absl/status/statusor.h"
#include "server/net/http/call.h"
#include "server/net/http/client_memory.h"
#include "tests/sim/invariants.h"
#include "tests/sim/scheduler.h"

namespace kv {
class Network;
class Node;
struct WatchHubOptions;
}  // namespace kv

namespace kv::api {
class ActivityRecorder;
struct Options;
class ServiceSet;
}  // namespace kv::api

namespace kv::sim {

// Two, so that a limit that is wrong by one is still noticed.
inline constexpr size_t kLearnersMax = 2;

// The metadata of a client with the certificate of root.
api::Call AsRoot(absl::Duration deadline = absl::InfiniteDuration());

inline absl::Status ConnectionBroke() { return absl::UnavailableError("the connection broke"); }

template <typename Message>
Message Parsed(const std::string& bytes) {
  Message message;
  if (!message.ParseFromString(bytes)) FailRun("a response cannot be parsed");
  return message;
}

// Receives the response of a call, a moment after it was sent, in events that belong to no loop.
struct Receiver {
  std::function<void(const std::string& message)> message = [](const std::string&) {};
  // Called last. UNAVAILABLE if the connection broke.
  std::function<void(const absl::Status& status)> ended = [](const absl::Status&) {};
};

class MemberPort;

// One call. Its client uses the first group of functions, and its service the second.
class SimCall final : public api::RpcCall, public std::enable_shared_from_this<SimCall> {
 public:
  SimCall(MemberPort* port, uint64_t number, api::Call metadata, Receiver receiver);

  void Write(std::string message);  // Only for a method that takes a stream.
  // While the client does not read, one message waits, and its service is not told to go on.
  void SetReading(bool reading);
  void Cancel();  // The receiver gets nothing more.

  void Send(api::ResponsePart outgoing) override;
  void Fail(absl::Status status) override;
  void Read(Next next) override;
  void OnCancel(Task task) override;
  void Post(Task task) override;

 private:
  friend class MemberPort;

  void Flush();
  void PassMessage();
  void Tell(std::optional<std::string> message, std::optional<absl::Status> status);
  void CheckQueueIsCounted();
  void Close();
  void Recount();

  MemberPort* port_;  // Null once the call or its process has ended.
  Scheduler& scheduler_;
  const uint64_t number_;
  std::shared_ptr<const Receiver> receiver_;                    // Null once the call is cancelled.
  std::function<absl::Status(const absl::Status&)> translate_;  // See RpcMethod::translate.
  Time last_arrival_ = 0;
  std::shared_ptr<api::MemoryBudget> budget_;
  api::CallMemory memory_;
  int64_t counted_bytes_ = 0;
  int64_t response_bytes_ = 0;  // The part of `counted_bytes_` that the client must read.
  size_t request_bytes_ = 0;
  std::atomic<bool> closed_ = false;
  bool running_ = true;  // The service has not sent its status.
  bool reading_ = true;
  bool shed_ = false;  // The budget has chosen it, and it closes soon.
  api::ResponsePart out_;
  std::deque<std::string> in_;
  Next next_;
  Task gone_;
};

struct PortOptions {
  size_t budget_bytes = size_t{512} << 20;
  bool crowded = false;  // Other clients hold half of the budget, so responses wait sooner.
  // These two are needed only with --auth-users-file.
  Network* network = nullptr;
  std::function<absl::StatusOr<std::string>(const std::string& path)> read_file = {};
};

class MemberPort {
 public:
  // `runtime` must outlive the port. Call Stop before `node` ends, and destroy the port after it.
  MemberPort(SimRuntime* runtime, Node* node, const api::Options& options,
             const WatchHubOptions& watch, const PortOptions& port);
  ~MemberPort();
  MemberPort(const MemberPort&) = delete;
  MemberPort& operator=(const MemberPort&) = delete;

  // Starts a call at once, on the caller's stack. `path` is /package.Service/Method. A method that
  // takes a stream gets `request` as its first message, unless it is empty.
  std::shared_ptr<SimCall> Open(std::string_view path, api::Call metadata, std::string request,
                                Receiver receiver);
  // The same for a call with one response.
  template <typename Response, typename Request>
  std::shared_ptr<SimCall> Ask(std::string_view path, api::Call metadata, const Request& request,
                               std::function<void(const absl::StatusOr<Response>&)> done) {
    const auto response = std::make_shared<Response>();
    return Open(
        path, std::move(metadata), request.SerializeAsString(),
        {.message = [response](const std::string& bytes) { *response = Parsed<Response>(bytes); },
         .ended =
             [response, done = std::move(done)](const absl::Status& status) {
               status.ok() ? done(std::move(*response)) : done(status);
             }});
  }

  void Stop();  // Breaks all connections, and stops the services.

  // Lets the budget evict slow readers. Fails the run if the calls that the budget has not shed
  // hold more than the budget.
  void CheckBudget() const;
  // The memory of calls that have ended for their client. It must become 0.
  int64_t lingering_bytes() const;

  api::ServiceSet& services() { return *services_; }

 private:
  friend class SimCall;

  void Defer(Loop::Task task);
  void RunDeferred();

  SimRuntime* const runtime_;
  const int64_t budget_bytes_;
  const int64_t others_bytes_;  // See PortOptions::crowded.
  const std::shared_ptr<api::MemoryBudget> budget_;
  const std::unique_ptr<api::ActivityRecorder> activity_;
  const std::unique_ptr<api::ServiceSet> services_;
  const api::RpcMethods methods_;
  uint64_t last_number_ = 0;
  std::map<uint64_t, std::shared_ptr<SimCall>> calls_;  // Those that are open or running.
  // Not in the loop's own queue, because Stop must run them: they free the state of services.
  std::deque<Loop::Task> deferred_;
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::sim
