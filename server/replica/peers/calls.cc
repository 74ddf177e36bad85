#include "server/replica/peers/calls.h"

#include <atomic>
#include <utility>

#include "base/runtime/completion.h"
#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/forward.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr int kOpenCallsMax = 256;        // At this many open calls, a connection stops reading.
constexpr size_t kCallFrameBytes = 1024;  // The maximum size of a response without its body.
constexpr size_t kUnsentMax = 4096;       // The limit for queued calls to one address.

absl::Status NotSentError(const std::string& target, std::string_view why) {
  return Unavailable("cannot reach {}: {}", target, why);
}

std::string EncodeCallAnswer(uint64_t id, absl::StatusOr<std::string> result,
                             size_t body_bytes_max) {
  // Send an error instead of an oversized response, which would make the caller close the
  // connection.
  if (result.ok() && result->size() > body_bytes_max) {
    result = UnknownError("the response is {} bytes, which exceeds the limit of {}", result->size(),
                          body_bytes_max);
  }
  pb::CallAnswer answer;
  answer.set_id(id);
  if (result.ok()) {
    answer.set_body(*std::move(result));
  } else {
    answer.set_code(static_cast<uint32_t>(result.status().code()));
    answer.set_message(std::string(Message(result.status())));
  }
  return answer.SerializeAsString();
}

}  // namespace

CallLink::CallLink(std::shared_ptr<PeerPort> port, std::string target)
    : port_(std::move(port)), target_(std::move(target)) {}

void CallLink::Call(const std::string& method, std::string request, absl::Duration timeout,
                    Network::CallDone done) {
  Pending call{.deadline = port_->runtime()->Uptime() + timeout,
               .method = method,
               .request = std::move(request),
               .done = std::move(done)};
  bool dial = false;
  const std::string_view refusal = Queue(call, &dial);
  if (!refusal.empty()) return std::move(call.done)(NotSentError(target_, refusal));
  if (dial) Dial();
}

std::string_view CallLink::Queue(Pending& call, bool* dial) {
  MutexLock lock(mutex_);
  if (closed_) return "this process is stopping";
  if (unsent_ >= kUnsentMax) return "too many queued calls";
  calls_.emplace_hint(calls_.end(), next_id_++, std::move(call));
  ++unsent_;
  *dial = !dialing_;
  dialing_ = true;
  if (accepted_) SendQueued();
  return {};
}

void CallLink::Dial() {
  port_->Dial(target_, kAskMethod, shared_from_this(),
              [self = shared_from_this()](absl::StatusOr<std::shared_ptr<Connection>> connection) {
                if (!connection.ok()) return self->OnEnd(connection.status());
                {
                  MutexLock lock(self->mutex_);
                  if (self->closed_) return;
                  self->connection_ = *connection;
                }
                (*connection)->ReadOn(self->port_->loop_handle());
              });
}

void CallLink::OnAccepted() {
  MutexLock lock(mutex_);
  accepted_ = true;
  SendQueued();
}

void CallLink::OnRoom() {
  MutexLock lock(mutex_);
  if (accepted_) SendQueued();
}

void CallLink::SendQueued() {
  const absl::Duration now = port_->runtime()->Uptime();
  for (auto it = calls_.upper_bound(last_sent_); it != calls_.end(); ++it) {
    if (!connection_->has_room()) break;
    Pending& next = it->second;
    pb::Call call;
    call.set_id(it->first);
    call.set_method(next.method);
    call.set_body(std::exchange(next.request, {}));
    call.set_deadline_ms(EncodeTimeout(next.deadline - now));
    connection_->Send(call.SerializeAsString());
    next.sent = true;
    last_sent_ = it->first;
    --unsent_;
  }
}

void CallLink::OnMessage(std::string bytes) {
  pb::CallAnswer answer;
  if (!ParseFromPeer(bytes, answer)) return;
  Network::CallDone done;
  {
    MutexLock lock(mutex_);
    auto it = calls_.find(answer.id());
    if (it == calls_.end() || !it->second.sent) return;
    done = std::move(it->second.done);
    calls_.erase(it);
  }
  if (answer.code() == 0) return std::move(done)(std::move(*answer.mutable_body()));
  std::move(done)(absl::Status(static_cast<absl::StatusCode>(answer.code()), answer.message()));
}

void CallLink::OnEnd(const absl::Status& why) {
  Calls calls;
  {
    MutexLock lock(mutex_);
    connection_.reset();
    dialing_ = accepted_ = false;
    calls.swap(calls_);
    unsent_ = 0;
  }
  const absl::Status lost =
      UnknownError("lost the connection to {} before it responded: {}", target_, Message(why));
  for (auto& [number, call] : calls) {
    std::move(call.done)(call.sent ? lost : NotSentError(target_, Message(why)));
  }
}

bool CallLink::Sweep(absl::Duration now) {
  Calls expired;
  bool waiting = false;
  {
    MutexLock lock(mutex_);
    for (auto next = calls_.begin(); next != calls_.end();) {
      const auto it = next++;
      if (it->second.deadline > now) continue;
      if (!it->second.sent) --unsent_;
      expired.insert(calls_.extract(it));
    }
    waiting = !calls_.empty();
  }
  for (auto& [number, call] : expired) {
    if (call.sent) {
      std::move(call.done)(absl::DeadlineExceededError(target_ + " did not respond in time"));
    } else {
      std::move(call.done)(NotSentError(target_, "deadline exceeded"));
    }
  }
  return waiting;
}

bool CallLink::outdated() {
  MutexLock lock(mutex_);
  return connection_ != nullptr && connection_->outdated();
}

void CallLink::Close() {
  {
    MutexLock lock(mutex_);
    closed_ = true;
    if (connection_ != nullptr) connection_->Abort();
  }
  OnEnd(absl::UnavailableError("this process is stopping"));
}

class CallTable::Session final : public Connection::Handler {
 public:
  Session(std::shared_ptr<CallTable> table, Connection& connection)
      : table_(std::move(table)), connection_(connection) {}

  void OnMessage(std::string bytes) override;
  void OnEnd(const absl::Status&) override { connection_.Close(absl::OkStatus()); }

 private:
  const std::shared_ptr<CallTable> table_;
  Connection& connection_;  // The connection owns this handler.
  const std::shared_ptr<std::atomic<int>> open_ = std::make_shared<std::atomic<int>>(0);
};

void CallTable::Session::OnMessage(std::string bytes) {
  pb::Call call;
  if (!ParseFromPeer(bytes, call)) return connection_.Abort();
  if (open_->fetch_add(1) + 1 >= kOpenCallsMax) {
    connection_.Pause();
    // Undo the pause if another thread finished a call in the meantime, because its Resume may have
    // come before the Pause.
    if (*open_ < kOpenCallsMax) connection_.Resume();
  }
  // `answer` may run on any thread, even after the connection has closed.
  auto answer = [connection = connection_.shared_from_this(), open = open_, id = call.id(),
                 bytes_max = table_->message_bytes_max_](absl::StatusOr<std::string> result) {
    connection->Send(EncodeCallAnswer(id, std::move(result), bytes_max - kCallFrameBytes));
    if (open->fetch_sub(1) == kOpenCallsMax) connection->Resume();
  };
  // If `serve` drops its callback without calling it, the caller gets UNKNOWN.
  Completion<absl::StatusOr<std::string>> completion(
      std::move(answer), absl::UnknownError("the call was dropped without a response"));
  const std::shared_ptr<const Network::Serve> serve = table_->Find(call.method());
  if (serve == nullptr) {
    return completion.Answer(
        Unavailable("peer RPC \"{}\" is currently unavailable on this member", call.method()));
  }
  (*serve)(std::move(*call.mutable_body()), DecodeTimeout(call.deadline_ms()),
           [completion = std::move(completion)](absl::StatusOr<std::string> result) mutable {
             completion.Answer(std::move(result));
           });
}

void CallTable::Handle(const std::string& method, Network::Serve serve) {
  MutexLock lock(mutex_);
  handlers_[method] = std::make_shared<const Network::Serve>(std::move(serve));
}

std::shared_ptr<const Network::Serve> CallTable::Find(const std::string& method) {
  MutexLock lock(mutex_);
  auto it = handlers_.find(method);
  return it == handlers_.end() ? nullptr : it->second;
}

std::shared_ptr<Connection::Handler> CallTable::Accept(Connection& connection) {
  return std::make_shared<Session>(shared_from_this(), connection);
}

}  // namespace kv
