#include "server/peers/calls.h"

#include <atomic>
#include <utility>
#include <vector>

#include "base/status.h"
#include "proto/internal/parse.h"
#include "proto/internal/peer.pb.h"
#include "server/replica/forward.h"
#include "server/runtime/caller.h"

namespace kv {
namespace {

namespace pb = kvd::internal;

constexpr int kOpenCallsMax = 256;        // Per connection. The next waits until one is answered.
constexpr size_t kCallFrameBytes = 1024;  // The most that an answer has besides its body.
constexpr size_t kUnsentMax = 4096;       // Per address.

absl::Status Unsent(const std::string& target, std::string_view why) {
  return MakeStatus(absl::StatusCode::kUnavailable, "cannot reach {}: {}", target, why);
}

}  // namespace

class CallLink::Stream final : public Connection::Handler {
 public:
  explicit Stream(std::shared_ptr<CallLink> link) : link_(std::move(link)) {}

  void OnAccepted() override { link_->OnAccepted(); }
  void OnMessage(std::string bytes) override {
    pb::CallAnswer answer;
    if (ParseFromPeer(bytes, answer)) link_->OnAnswer(answer);
  }
  void OnRoom() override { link_->OnRoom(); }
  void OnEnd(const absl::Status& why) override { link_->OnEnd(why); }

 private:
  const std::shared_ptr<CallLink> link_;
};

CallLink::CallLink(std::shared_ptr<PeerPort> port, std::string target)
    : port_(std::move(port)), target_(std::move(target)) {}

void CallLink::Call(const std::string& method, std::string request, absl::Duration deadline,
                    Network::CallDone done) {
  Pending call{.deadline = port_->runtime()->Uptime() + deadline,
               .method = method,
               .request = std::move(request),
               .done = std::move(done)};
  bool dial = false;
  const std::string_view refusal = Queue(call, &dial);
  if (!refusal.empty()) return std::move(call.done)(Unsent(target_, refusal));
  if (dial) Dial();
}

std::string_view CallLink::Queue(Pending& call, bool* dial) {
  MutexLock lock(mutex_);
  if (closed_) return "this process is stopping";
  if (unsent_.size() >= kUnsentMax) return "too many calls are waiting";
  call.number = next_number_++;
  unsent_.push_back(std::move(call));
  *dial = !std::exchange(dialing_, true);
  if (accepted_) SendQueued();
  return {};
}

void CallLink::Dial() {
  port_->Begin(target_, kAskMethod, std::make_unique<Stream>(shared_from_this()),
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
  for (; !unsent_.empty() && connection_->has_room(); unsent_.pop_front()) {
    Pending& next = unsent_.front();
    pb::Call call;
    call.set_id(next.number);
    call.set_method(next.method);
    call.set_body(std::exchange(next.request, {}));
    call.set_deadline_ms(EncodeDeadline(next.deadline - now));
    connection_->Send(call.SerializeAsString());
    sent_.emplace(next.number, std::move(next));
  }
}

void CallLink::OnAnswer(pb::CallAnswer& answer) {
  Network::CallDone done;
  {
    MutexLock lock(mutex_);
    auto it = sent_.find(answer.id());
    if (it == sent_.end()) return;
    done = std::move(it->second.done);
    sent_.erase(it);
  }
  if (answer.code() == 0) return std::move(done)(std::move(*answer.mutable_body()));
  std::move(done)(absl::Status(static_cast<absl::StatusCode>(answer.code()), answer.message()));
}

void CallLink::OnEnd(const absl::Status& why) {
  std::deque<Pending> unsent;
  std::map<uint64_t, Pending> sent;
  {
    MutexLock lock(mutex_);
    connection_.reset();
    dialing_ = accepted_ = false;
    unsent.swap(unsent_);
    sent.swap(sent_);
  }
  for (Pending& call : unsent) std::move(call.done)(Unsent(target_, Message(why)));
  for (auto& [number, call] : sent) {
    std::move(call.done)(MakeStatus(absl::StatusCode::kUnknown,
                                    "lost the connection to {} before it answered: {}", target_,
                                    Message(why)));
  }
}

bool CallLink::Sweep(absl::Duration now) {
  std::vector<Network::CallDone> unsent;
  std::vector<Network::CallDone> sent;
  bool waiting = false;
  {
    MutexLock lock(mutex_);
    for (auto it = unsent_.begin(); it != unsent_.end();) {
      if (it->deadline > now) {
        ++it;
        continue;
      }
      unsent.push_back(std::move(it->done));
      it = unsent_.erase(it);
    }
    for (auto it = sent_.begin(); it != sent_.end();) {
      if (it->second.deadline > now) {
        ++it;
        continue;
      }
      sent.push_back(std::move(it->second.done));
      it = sent_.erase(it);
    }
    waiting = !unsent_.empty() || !sent_.empty();
  }
  for (Network::CallDone& done : unsent) std::move(done)(Unsent(target_, "deadline exceeded"));
  for (Network::CallDone& done : sent) {
    std::move(done)(
        MakeStatus(absl::StatusCode::kDeadlineExceeded, "{} did not answer in time", target_));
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
    if (connection_ != nullptr) connection_->Cut();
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
  // Sends the answer to one call, on any thread, also after the end of the connection.
  class Answer {
   public:
    Answer(std::shared_ptr<Connection> connection, std::shared_ptr<std::atomic<int>> open,
           uint64_t id, size_t body_bytes_max)
        : connection_(std::move(connection)),
          open_(std::move(open)),
          id_(id),
          body_bytes_max_(body_bytes_max) {
      if (open_->fetch_add(1) + 1 < kOpenCallsMax) return;
      connection_->Pause();
      if (*open_ < kOpenCallsMax) connection_->Resume();  // One was answered in the meantime.
    }

    void operator()(absl::StatusOr<std::string> result) {
      // The caller would end the connection because of it, and all other calls with it.
      if (result.ok() && result->size() > body_bytes_max_) {
        result = MakeStatus(absl::StatusCode::kUnknown,
                            "the answer has {} bytes, more than the limit of {}", result->size(),
                            body_bytes_max_);
      }
      pb::CallAnswer answer;
      answer.set_id(id_);
      if (result.ok()) {
        answer.set_body(*std::move(result));
      } else {
        answer.set_code(static_cast<uint32_t>(result.status().code()));
        answer.set_message(std::string(Message(result.status())));
      }
      connection_->Send(answer.SerializeAsString());
      if (open_->fetch_sub(1) == kOpenCallsMax) connection_->Resume();
    }

   private:
    std::shared_ptr<Connection> connection_;
    std::shared_ptr<std::atomic<int>> open_;
    uint64_t id_;
    size_t body_bytes_max_;
  };

  const std::shared_ptr<CallTable> table_;
  Connection& connection_;  // Owns this handler.
  const std::shared_ptr<std::atomic<int>> open_ = std::make_shared<std::atomic<int>>(0);
};

void CallTable::Session::OnMessage(std::string bytes) {
  pb::Call call;
  if (!ParseFromPeer(bytes, call)) return connection_.Cut();
  // If the function drops the call, the outcome is unknown.
  Caller<absl::StatusOr<std::string>> caller(
      Answer(connection_.shared_from_this(), open_, call.id(),
             table_->message_bytes_max_ - kCallFrameBytes),
      MakeStatus(absl::StatusCode::kUnknown, "the call was dropped without an answer"));
  const std::shared_ptr<const Network::Serve> serve = table_->Find(call.method());
  if (serve == nullptr) {
    return caller.Answer(MakeStatus(absl::StatusCode::kUnavailable,
                                    "this process does not serve the call \"{}\" now",
                                    call.method()));
  }
  (*serve)(std::move(*call.mutable_body()), DecodeDeadline(call.deadline_ms()),
           [caller = std::move(caller)](absl::StatusOr<std::string> result) mutable {
             caller.Answer(std::move(result));
           });
}

void CallTable::Handle(const std::string& method, Network::Serve serve) {
  MutexLock lock(mutex_);
  if (serve) {
    serves_[method] = std::make_shared<const Network::Serve>(std::move(serve));
  } else {
    serves_.erase(method);
  }
}

std::shared_ptr<const Network::Serve> CallTable::Find(const std::string& method) {
  MutexLock lock(mutex_);
  auto it = serves_.find(method);
  return it == serves_.end() ? nullptr : it->second;
}

std::unique_ptr<Connection::Handler> CallTable::Accept(Connection& connection) {
  return std::make_unique<Session>(shared_from_this(), connection);
}

}  // namespace kv
