#include "server/api/rpc/json_gateway.h"

#include <fmt/format.h>
#include <google/protobuf/descriptor.h>
#include <google/protobuf/message.h>
#include <google/protobuf/util/json_util.h>

#include <algorithm>
#include <atomic>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/strings/ascii.h"
#include "absl/strings/str_replace.h"
#include "base/mutex.h"
#include "base/runtime/fair_queue.h"
#include "base/status.h"
#include "proto/error_details.h"
#include "server/api/rpc/json_paths.h"
#include "server/api/rpc/strict_json.h"

namespace kv::api {
namespace {

namespace pb = google::protobuf;
using Converted = absl::StatusOr<std::string>;

constexpr size_t kSmallJsonBytes = 4 << 10;
constexpr size_t kMediumJsonBytes = 256 << 10;
// The memory that a conversion needs for the parsed message, copies and result, as a multiple of
// its input size.
constexpr size_t kConversionFactor = 6;
// The maximum number of fields and list elements. It is limited because parsing is costly and
// happens before authentication.
constexpr ptrdiff_t kJsonElementsMax = 50'000;

std::unique_ptr<pb::Message> NewMessage(const pb::Descriptor* type) {
  return std::unique_ptr<pb::Message>(
      pb::MessageFactory::generated_factory()->GetPrototype(type)->New());
}

absl::Status UnknownMethodError() {
  return WithReason(ErrorDetails::REASON_UNSUPPORTED, absl::NotFoundError("Not Found"));
}

// Builds the error for a request that can't be parsed. It copies only the field name from the
// parser's `error`, because the rest may quote a password.
absl::Status InvalidJson(const pb::Descriptor& type, std::string_view error) {
  const size_t end = error.find(": invalid value ");
  const std::string_view field = error.substr(0, end);
  const bool names_field = end != std::string_view::npos && std::ranges::all_of(field, [](char c) {
                             return absl::ascii_isalnum(static_cast<unsigned char>(c)) ||
                                    std::string_view("_.[]()").find(c) != std::string_view::npos;
                           });
  if (!names_field) {
    return InvalidArgument("the request is not a valid JSON object of type {}", type.name());
  }
  const bool takes_bytes = error.ends_with("TYPE_BYTES");
  return InvalidArgument("invalid value for request field {}{}", field,
                         takes_bytes ? "; keys and values must be base64" : "");
}

// kvd's own methods use all of a request or refuse it, whereas etcd's ignore what they don't know.
bool IsStrict(const pb::MethodDescriptor& method) { return method.file()->package() == "kvd.v1"; }

Converted ParseRequest(const pb::MethodDescriptor& method, std::string json) {
  const auto message = NewMessage(method.input_type());
  pb::util::JsonParseOptions options;
  options.ignore_unknown_fields = !IsStrict(method);
  const auto status = pb::util::JsonStringToMessage(json, message.get(), options);
  if (status.ok()) return message->SerializeAsString();
  // etcd accepts the line breaks that base64(1) inserts, so retry without them. They aren't removed
  // before the first attempt because a password may contain line breaks.
  const size_t size = json.size();
  // The first pair leaves an escaped backslash as it is, so that it can't start a \n or \r.
  absl::StrReplaceAll({{R"(\\)", R"(\\)"}, {R"(\n)", ""}, {R"(\r)", ""}}, &json);
  if (json.size() < size) return ParseRequest(method, std::move(json));
  return InvalidJson(*method.input_type(), std::string(status.message()));
}

Converted RequestFromJson(const pb::MethodDescriptor& method, std::string json) {
  // Estimate the number of elements from the punctuation. Keys and values don't distort the
  // count, because they are in base64.
  const auto begins_element = [](char c) { return c == ',' || c == '{' || c == '['; };
  if (std::ranges::count_if(json, begins_element) > kJsonElementsMax) {
    return InvalidArgument("the request has more than {} fields and list elements; split it",
                           kJsonElementsMax);
  }
  if (IsStrict(method)) {
    RETURN_IF_ERROR(CheckStrictJson(*method.input_type(), json));
    json.erase(0, json.find('{'));  // The check allows a byte order mark, but protobuf doesn't.
  }
  if (!json.starts_with('{')) return InvalidJson(*method.input_type(), "");
  return ParseRequest(method, std::move(json));
}

// Parses `bytes` into a message instead of converting them directly. A service may build a response
// by concatenating encoded fragments, and only the parser merges those.
Converted ResponseToJson(const pb::MethodDescriptor& method, std::string bytes) {
  const auto message = NewMessage(method.output_type());
  pb::util::JsonPrintOptions options;
  options.preserve_proto_field_names = true;
  std::string json;
  json.reserve(bytes.size() * 3 / 2);
  const bool parsed = message->ParseFromString(std::exchange(bytes, {}));
  if (!parsed || !pb::util::MessageToJsonString(*message, &json, options).ok()) {
    return absl::InternalError(
        "the request was executed, but its response cannot be converted to JSON");
  }
  if (method.server_streaming()) json.insert(0, R"({"result":)").append("}\n");
  json.shrink_to_fit();  // MemoryBudget counts the size, not the capacity.
  return json;
}

// Whether the method modifies keys. These are the only writes that can have a large response.
bool WritesKeys(const pb::MethodDescriptor& method) {
  return method.name() == "Put" || method.name() == "DeleteRange" || method.name() == "Txn";
}

}  // namespace

// A thread pool behind a FairQueue, so that a client with many tasks does not delay others.
class JsonGateway::FairPool {
 public:
  // The pool scans its queue for tasks whose client is gone, to free their memory early. On average
  // it checks up to `checks_max` queued tasks for each task that it runs; 0 disables the scan.
  FairPool(Runtime* runtime, std::string_view name, int threads, size_t checks_max)
      : checks_max_(checks_max), threads_(runtime->NewWorkQueue(name, threads)) {}

  void Post(ConnectionId connection, ClientWaits client_waits, Loop::Task task) {
    {
      const MutexLock lock(mutex_);
      waiting_.Push({{std::move(client_waits), std::move(task)}, connection});
    }
    threads_->Post([this] { RunNext(); });
  }

 private:
  struct Waiting {
    ClientWaits client_waits;
    Loop::Task task;
  };

  void RunNext() {
    for (Waiting& next : TakeNext()) std::move(next.task)();
  }

  // Returns the next task to run, preceded by any tasks that a scan found to have lost their
  // client. Running those just fails them, which is cheap.
  std::vector<Waiting> TakeNext() {
    const MutexLock lock(mutex_);
    std::vector<Waiting> tasks;
    check_credit_ += checks_max_;
    if (check_credit_ >= waiting_.size()) {
      check_credit_ = 0;
      tasks = waiting_.RemoveIf([](const Waiting& task) { return !task.client_waits(); });
    }
    if (!waiting_.empty()) tasks.push_back(waiting_.Pop());
    return tasks;
  }

  const size_t checks_max_;
  Mutex mutex_;
  FairQueue<Waiting> waiting_ ABSL_GUARDED_BY(mutex_);
  size_t check_credit_ ABSL_GUARDED_BY(mutex_) = 0;
  const std::unique_ptr<Executor> threads_;
};

// Wraps a client's JSON call for a gRPC method, converting messages to and from protobuf.
class JsonGateway::JsonCall final : public RpcCall, public std::enable_shared_from_this<JsonCall> {
 public:
  JsonCall(const JsonGateway* gateway, const pb::MethodDescriptor* method,
           std::shared_ptr<RpcCall> client)
      : gateway_(gateway), method_(method), client_(std::move(client)) {
    call_ = client_->call();
    call_.response_bytes_max = gateway_->response_bytes_max_;
  }

  void Start(const RpcMethod* rpc, std::string json) {
    if (method_->client_streaming()) return rpc->start(shared_from_this(), {});
    Convert(RequestFromJson, std::move(json), [this, rpc](Converted request) {
      if (!request.ok()) return client_->Send(OnlyStatus(request.status()));
      rpc->start(shared_from_this(), *std::move(request));
    });
  }

  void Send(ResponsePart outgoing) override {
    if (outgoing.status) finished_ = true;
    if (const auto tail = std::move(outgoing.tail)) *outgoing.message += tail->bytes();
    auto held = std::make_unique<HeldMemory>(
        call_.memory, outgoing.message ? outgoing.message->size() : 0, HeldMemory::Use::kResponses);
    Post([self = shared_from_this(), outgoing = std::move(outgoing),
          held = std::move(held)]() mutable {
      held.reset();
      self->Forward(std::move(outgoing));
    });
  }

  void Read(Next next) override {
    Post([self = shared_from_this(), next = std::move(next)]() mutable {
      if (self->finished_) return;
      self->next_ = std::move(next);
      self->client_->Read(
          [self](std::optional<std::string> json) { self->OnRequest(std::move(json)); });
    });
  }

  void OnCancel(Task task) override {
    client_->OnCancel([self = shared_from_this(), task = std::move(task)]() mutable {
      if (!self->finished_) std::move(task)();
    });
  }

  void Fail(absl::Status status) override { client_->Fail(std::move(status)); }
  void Post(Task task) override { client_->Post(std::move(task)); }

 private:
  // Runs `convert` on a thread of the gateway, then `done` on the connection's loop. Keeps this
  // call alive until then.
  void Convert(Converted (*convert)(const pb::MethodDescriptor&, std::string), std::string input,
               absl::AnyInvocable<void(Converted) &&> done) {
    FairPool& pool = gateway_->PoolFor(input.size());
    const auto use =
        convert == ResponseToJson ? HeldMemory::Use::kResponses : HeldMemory::Use::kWork;
    auto held = std::make_unique<HeldMemory>(call_.memory, input.capacity(), use);
    pool.Post(call_.connection, call_.client_waits,
              [self = shared_from_this(), convert, input = std::move(input), held = std::move(held),
               done = std::move(done)]() mutable {
                Converted output = absl::CancelledError("the client canceled the request");
                if (self->client_->call().client_waits()) {
                  held->Resize(kConversionFactor * input.size());
                  output = convert(*self->method_, std::move(input));
                }
                held->Resize(output.ok() ? output->size() : 0);
                self->Post([self, output = std::move(output), held = std::move(held),
                            done = std::move(done)]() mutable {
                  held.reset();
                  std::move(done)(std::move(output));
                });
              });
  }

  void OnRequest(std::optional<std::string> json) {
    if (!json) return PassRequest(std::nullopt);
    Convert(RequestFromJson, *std::move(json), [this](Converted request) {
      if (request.ok()) return PassRequest(*std::move(request));
      Fail(request.status());
      PassRequest(std::nullopt);
    });
  }

  void PassRequest(std::optional<std::string> request) {
    if (!finished_) std::exchange(next_, nullptr)(std::move(request));
  }

  // Converts the service's response to JSON and sends it to the client.
  void Forward(ResponsePart outgoing) {
    if (outgoing.status) next_ = nullptr;
    // Hold back the final status, so that it doesn't overtake the message being converted.
    if (!outgoing.message && converting_) {
      late_status_ = std::move(outgoing.status);
      return;
    }
    if (outgoing.message && outgoing.message->size() > gateway_->response_bytes_max_) {
      // A write gets UNKNOWN, because RESOURCE_EXHAUSTED would mean that nothing was changed.
      const bool writes = WritesKeys(*method_);
      const absl::Status error = MakeStatus(
          writes ? absl::StatusCode::kUnknown : absl::StatusCode::kResourceExhausted,
          "the request was executed, but its response is too large for JSON ({} bytes, limit {}); "
          "request less data at a time, or use gRPC",
          outgoing.message->size(), gateway_->response_bytes_max_);
      const auto reason =
          writes ? ErrorDetails::REASON_RESPONSE_LOST : ErrorDetails::REASON_RESPONSE_TOO_LARGE;
      Fail(WithOutcome(ErrorDetails::OUTCOME_APPLIED,
                       WithReason(reason, error, gateway_->response_bytes_max_)));
    }
    // Skip the conversion if there is no message, or if the call has failed and would drop it.
    if (!outgoing.message || !client_->call().client_waits())
      return client_->Send(std::move(outgoing));
    converting_ = true;
    std::string bytes = std::exchange(*outgoing.message, {});
    Convert(ResponseToJson, std::move(bytes),
            [this, outgoing = std::move(outgoing)](Converted json) mutable {
              converting_ = false;
              if (json.ok()) {
                outgoing.message = *std::move(json);
              } else {
                Fail(json.status());
              }
              if (late_status_) outgoing.status = std::exchange(late_status_, std::nullopt);
              client_->Send(std::move(outgoing));
            });
  }

  const JsonGateway* const gateway_;
  const pb::MethodDescriptor* const method_;
  const std::shared_ptr<RpcCall> client_;
  std::atomic<bool> finished_ = false;  // The service has sent its status.

  // Only the connection's loop uses the fields below.
  Next next_;
  bool converting_ = false;                  // A response is being converted to JSON.
  std::optional<absl::Status> late_status_;  // A status that waits for the conversion to finish.
};

JsonGateway::JsonGateway(Runtime* runtime, const HttpOptions& options)
    : response_bytes_max_(options.memory_bytes_max / 8),
      pools_{std::make_unique<FairPool>(runtime, "json", options.loops, /*checks_max=*/0),
             std::make_unique<FairPool>(runtime, "json-medium", 1, /*checks_max=*/64),
             std::make_unique<FairPool>(runtime, "json-large", 1, /*checks_max=*/2048)} {}

JsonGateway::~JsonGateway() = default;

JsonGateway::FairPool& JsonGateway::PoolFor(size_t message_bytes) const {
  if (message_bytes <= kSmallJsonBytes) return *pools_[0];
  if (message_bytes <= kMediumJsonBytes) return *pools_[1];
  return *pools_[2];
}

void JsonGateway::AddTo(RpcMethods& methods) {
  using enum RpcMethod::Format;
  const auto add = [&methods](std::string_view path, const RpcMethod& method) {
    methods.emplace(fmt::format("/v3/{}", path), method);
    methods.emplace(fmt::format("/v3beta/{}", path), method);
  };
  for (const JsonPath& row : kJsonPaths) {
    const pb::MethodDescriptor* method =
        pb::DescriptorPool::generated_pool()->FindMethodByName(std::string(row.method));
    if (method == nullptr) continue;
    const auto found =
        methods.find(fmt::format("/{}/{}", method->service()->full_name(), method->name()));
    if (found == methods.end()) continue;
    const auto start = [this, method, rpc = found->second](std::shared_ptr<RpcCall> call,
                                                           std::string json) {
      std::make_shared<JsonCall>(this, method, std::move(call))->Start(&rpc, std::move(json));
    };
    add(row.path, {.takes_stream = method->client_streaming(),
                   .start = start,
                   .format = method->server_streaming() ? kJsonLines : kJson,
                   .authenticate = found->second.authenticate,
                   .timeout = found->second.timeout,
                   .translate = found->second.translate,
                   .strict = IsStrict(*method)});
  }
  // Add a fallback for all other paths under /v3/. It fails as early as the authentication step.
  const auto not_found = [](const std::shared_ptr<RpcCall>& call, const std::string&) {
    call->Send(OnlyStatus(UnknownMethodError()));
  };
  const auto not_found_at_once = [](const std::shared_ptr<RpcCall>&, RpcMethod::Checked done) {
    std::move(done)(UnknownMethodError());
  };
  add("", {.start = not_found, .format = kJson, .authenticate = not_found_at_once});
}

}  // namespace kv::api
