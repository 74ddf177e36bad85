#include "tests/sim/member_port.h"

#include <fmt/format.h>

#include "base/check.h"
#include "server/api/services/service_set.h"
#include "server/member/node.h"
#include "server/ops/monitor/activity.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"

namespace kv::sim {
namespace {

// A watch stream counts its queue in steps of this size.
constexpr int64_t kUncountedBytesMax = 4 << 10;
constexpr uint64_t kClientAddresses = 3;  // For the fair queues.

api::Services::Parts PartsOf(SimRuntime* runtime, Node* node, api::ActivityRecorder* activity,
                             const PortOptions& port) {
  // One for all members, because nothing reads them and they take long to make.
  static auto* const metrics = new api::Metrics();
  const auto now = [runtime] {
    return absl::FromUnixSeconds(1'800'000'000) + absl::Nanoseconds(runtime->scheduler().now());
  };
  const auto secret = [runtime] {
    std::string bytes;
    while (bytes.size() < auth::kSecretBytes) PutU64(bytes, runtime->Random());
    return bytes;
  };
  return {.runtime = runtime,
          .replica = &node->replica(),
          .store = &node->store(),
          .backend = &node->backend(),
          .metrics = metrics,
          .leases = &node->leases(),
          .activity = activity,
          .sources = {.now = now, .secret = secret, .read_file = port.read_file},
          .network = port.network};
}

}  // namespace

api::Call AsRoot(absl::Duration deadline) {
  api::Call call;
  call.timeout = deadline;
  call.common_name = "root";
  return call;
}

SimCall::SimCall(MemberPort* port, uint64_t number, api::Call metadata, Receiver receiver)
    : port_(port),
      scheduler_(port->runtime_->scheduler()),
      number_(number),
      receiver_(std::make_shared<Receiver>(std::move(receiver))),
      budget_(port->budget_) {
  call_ = std::move(metadata);
  call_.connection.client = number % kClientAddresses;
  // The budget may call this while a service holds its mutex.
  const auto shed = [this](const std::shared_ptr<api::ConnectionMemory>&) {
    shed_ = true;
    Post([self = shared_from_this()] {
      self->CheckQueueIsCounted();
      self->Fail(ConnectionBroke());
    });
  };
  memory_.connection = std::make_shared<api::ConnectionMemory>(budget_, number, shed);
  memory_.connection->SetClient(number);
}

void SimCall::Write(std::string message) {
  if (closed_) return;
  in_.push_back(std::move(message));
  PassMessage();
}

void SimCall::SetReading(bool reading) {
  reading_ = reading;
  memory_.connection->SetKeepsReading(reading);
  Flush();
}

void SimCall::Cancel() {
  receiver_ = nullptr;
  CheckQueueIsCounted();
  Close();
}

void SimCall::Send(api::ResponsePart outgoing) {
  KV_CHECK(running_, "a service responded after its status");
  running_ = !outgoing.status;
  if (!running_) {
    next_ = nullptr;
    gone_ = nullptr;
  }
  if (outgoing.message) {
    KV_CHECK(!out_.message, "a service wrote a message before the previous one was sent");
    out_ = std::move(outgoing);
  } else {
    out_.status = std::move(outgoing.status);
  }
  closed_ ? Close() : Flush();
}

void SimCall::Fail(absl::Status status) {
  if (!closed_) Tell(std::nullopt, std::move(status));
  Close();
}

void SimCall::Read(Next next) {
  KV_CHECK(!next_, "a service began a read before its previous one was answered");
  next_ = std::move(next);
  closed_ ? Close() : PassMessage();
}

void SimCall::OnCancel(Task task) {
  if (running_) gone_ = std::move(task);
  if (closed_) Close();
}

void SimCall::Post(Task task) {
  if (port_ != nullptr) port_->Defer(std::move(task));
}

// Lets the client take what the service has sent. The budget sees every message first.
void SimCall::Flush() {
  Recount();
  if (!reading_ || (!out_.message && !out_.status)) return;
  api::ResponsePart taken = std::exchange(out_, {});
  if (taken.ready) Post([ready = std::move(taken.ready)]() mutable { std::move(ready)(true); });
  if (taken.tail) *taken.message += taken.tail->bytes();
  Tell(std::move(taken.message), std::move(taken.status));
  running_ ? Recount() : Close();
}

void SimCall::PassMessage() {
  if (!next_ || in_.empty()) return;
  Post([next = std::exchange(next_, nullptr), message = std::move(in_.front())]() mutable {
    std::move(next)(std::move(message));
  });
  in_.pop_front();
}

void SimCall::Tell(std::optional<std::string> message, std::optional<absl::Status> status) {
  // Disk errors stay as they are, because the clients recognize them by their tag.
  if (translate_ && status && !status->ok() && *status != ConnectionBroke() &&
      !IsDiskError(*status)) {
    status = translate_(*status);
  }
  last_arrival_ = std::max(last_arrival_, scheduler_.now() + scheduler_.Draw({}));
  scheduler_.At(last_arrival_, [self = shared_from_this(), message = std::move(message),
                                status = std::move(status)] {
    const std::shared_ptr<const Receiver> receiver = self->receiver_;
    if (self->receiver_ != nullptr && message) receiver->message(*message);
    if (self->receiver_ == nullptr || !status) return;
    self->receiver_ = nullptr;
    receiver->ended(*status);
  });
}

// Takes all messages that the service can write without another loop. These were in its memory, so
// the budget must get them back. The total would not show that, because even an idle stream counts.
void SimCall::CheckQueueIsCounted() {
  const int64_t before = memory_.service_bytes;
  int64_t queued = 0;
  reading_ = false;
  while (out_.ready && running_) {
    api::ResponsePart taken = std::exchange(out_, {});
    std::move(taken.ready)(true);
    if (out_.message) queued += static_cast<int64_t>(out_.message->size());
  }
  const int64_t counted = before - memory_.service_bytes;
  if (queued < counted + kUncountedBytesMax) return;
  FailRun(fmt::format("a service queued {} bytes for a client, but the budget knew of {}", queued,
                      counted));
}

// Tells the service that the client is gone. May be called again when the service goes on.
void SimCall::Close() {
  const std::shared_ptr<SimCall> self = shared_from_this();
  closed_ = true;
  memory_.connection->Close();
  api::ResponsePart lost = std::exchange(out_, {});
  if (lost.ready) Post([ready = std::move(lost.ready)]() mutable { std::move(ready)(false); });
  if (next_) {
    Post([next = std::exchange(next_, nullptr)]() mutable { std::move(next)(std::nullopt); });
  }
  if (gone_) Post(std::exchange(gone_, nullptr));
  Recount();
  if (!running_ && port_ != nullptr) std::exchange(port_, nullptr)->calls_.erase(number_);
}

void SimCall::Recount() {
  const size_t bytes = (running_ ? request_bytes_ : 0) + (out_.message ? out_.message->size() : 0);
  const int64_t more = static_cast<int64_t>(bytes) - counted_bytes_;
  counted_bytes_ += more;
  const auto response = static_cast<int64_t>(out_.message ? out_.message->size() : 0);
  memory_.connection->ResizeResponse(std::exchange(response_bytes_, response), response);
  memory_.connection->AddOnLoop(more);
  budget_->Add(more);
}

MemberPort::MemberPort(SimRuntime* runtime, Node* node, const api::Options& options,
                       const WatchHubOptions& watch, const PortOptions& port)
    : runtime_(runtime),
      budget_bytes_(static_cast<int64_t>(port.budget_bytes)),
      others_bytes_(port.crowded ? budget_bytes_ / 2 + 1 : 0),
      budget_(std::make_shared<api::MemoryBudget>(port.budget_bytes)),
      activity_(std::make_unique<api::Activity>(runtime->Uptime())),
      services_(std::make_unique<api::ServiceSet>(options,
                                                  PartsOf(runtime, node, activity_.get(), port),
                                                  api::ServiceSet::Environment{.watch = watch})),
      methods_(services_->TakeMethods()),
      loop_(runtime->NewLoop("front")) {
  budget_->Add(others_bytes_);
  services_->Start();
}

MemberPort::~MemberPort() = default;

std::shared_ptr<SimCall> MemberPort::Open(std::string_view path, api::Call metadata,
                                          std::string request, Receiver receiver) {
  const auto method = methods_.find(path);
  KV_CHECK(method != methods_.end(), path);
  const uint64_t number = ++last_number_;
  const auto call =
      std::make_shared<SimCall>(this, number, std::move(metadata), std::move(receiver));
  calls_[number] = call;
  call->translate_ = method->second.translate;
  call->call().client_waits =
      api::ClientWaits(std::shared_ptr<const std::atomic<bool>>(call, &call->closed_));
  call->call().memory = std::shared_ptr<api::CallMemory>(call, &call->memory_);
  call->request_bytes_ = request.size();
  call->Recount();
  if (method->second.takes_stream && !request.empty()) call->Write(std::exchange(request, {}));
  method->second.start(call, std::move(request));
  return call;
}

void MemberPort::Stop() {
  const std::map<uint64_t, std::shared_ptr<SimCall>> calls = calls_;
  for (const auto& [number, call] : calls) call->Fail(ConnectionBroke());
  services_->BeginStop();
  while (!deferred_.empty()) RunDeferred();
  for (const auto& [number, call] : calls) call->port_ = nullptr;
  loop_->Stop();
  services_->Stop();
}

void MemberPort::Defer(Loop::Task task) {
  deferred_.push_back(std::move(task));
  loop_->Post([this] { RunDeferred(); });
}

void MemberPort::RunDeferred() {
  Loop::Task task = std::move(deferred_.front());
  deferred_.pop_front();
  std::move(task)();
}

void MemberPort::CheckBudget() const {
  budget_->Review();
  if (budget_->held_bytes() - others_bytes_ <= budget_bytes_) return;
  int64_t kept = 0;
  for (const auto& [number, call] : calls_) {
    if (!call->closed_ && !call->shed_) kept += call->memory_.connection->bytes();
  }
  if (kept <= budget_bytes_) return;
  FailRun(fmt::format("clients hold {} bytes, but their budget is {}", kept, budget_bytes_));
}

int64_t MemberPort::lingering_bytes() const {
  int64_t bytes = budget_->held_bytes() - others_bytes_;
  for (const auto& [number, call] : calls_) {
    if (!call->closed_) bytes -= call->memory_.connection->bytes();
  }
  return bytes;
}

}  // namespace kv::sim
