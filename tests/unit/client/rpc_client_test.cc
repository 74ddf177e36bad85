// Tests the client against test servers in this process.
#include "client/cpp/rpc_client.h"

#include <grpcpp/server.h>
#include <grpcpp/server_builder.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <chrono>
#include <functional>
#include <memory>
#include <mutex>
#include <thread>
#include <vector>

#include "proto/etcd/rpc.grpc.pb.h"

namespace kv::client {
namespace {

using Code = absl::StatusCode;

// Answers puts and ranges as the test configures, and counts them.
class FakeServer final : public pb::KV::Service,
                         public pb::Maintenance::Service,
                         public pb::Auth::Service {
 public:
  using Answer = std::function<grpc::Status()>;

  FakeServer() {
    grpc::ServerBuilder builder;
    builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port_);
    builder.RegisterService(static_cast<pb::KV::Service*>(this));
    builder.RegisterService(static_cast<pb::Maintenance::Service*>(this));
    builder.RegisterService(static_cast<pb::Auth::Service*>(this));
    server_ = builder.BuildAndStart();
  }
  ~FakeServer() override { Stop(); }

  std::string endpoint() const { return "127.0.0.1:" + std::to_string(port_); }
  void Stop() {
    if (server_) server_->Shutdown(std::chrono::system_clock::now());
    server_.reset();
  }

  grpc::Status Put(grpc::ServerContext* context, const pb::PutRequest*,
                   pb::PutResponse* response) override {
    response->mutable_header()->set_revision(++puts);
    return Respond(context);
  }
  grpc::Status Range(grpc::ServerContext* context, const pb::RangeRequest*,
                     pb::RangeResponse* response) override {
    response->set_count(++ranges);
    return Respond(context);
  }
  grpc::Status RangeStream(grpc::ServerContext* context, const pb::RangeRequest*,
                           grpc::ServerWriter<pb::RangeStreamResponse>* writer) override {
    for (int i = 0; i < 3; ++i) {
      pb::RangeStreamResponse part;
      part.mutable_range_response()->add_kvs()->set_key(std::to_string(i));
      writer->Write(part);
    }
    return Respond(context);
  }
  grpc::Status Status(grpc::ServerContext*, const pb::StatusRequest*,
                      pb::StatusResponse*) override {
    return grpc::Status::OK;
  }
  grpc::Status Authenticate(grpc::ServerContext*, const pb::AuthenticateRequest* request,
                            pb::AuthenticateResponse* response) override {
    if (request->password() != "secret") {
      return {grpc::StatusCode::INVALID_ARGUMENT,
              "etcdserver: authentication failed, invalid user ID or password"};
    }
    response->set_token("token-" + std::to_string(++tokens));
    return grpc::Status::OK;
  }

  // The results of the next calls, in order; OK after the last one.
  void Say(std::vector<grpc::Status> answers) {
    std::lock_guard lock(mutex_);
    answers_ = std::move(answers);
  }
  std::string last_token() {
    std::lock_guard lock(mutex_);
    return last_token_;
  }
  // The token of the last call.
  std::chrono::system_clock::duration time_left() {
    std::lock_guard lock(mutex_);
    return time_left_;
  }

  std::atomic<int> puts = 0;
  std::atomic<int> ranges = 0;
  std::atomic<int> tokens = 0;

 private:
  grpc::Status Respond(grpc::ServerContext* context) {
    std::lock_guard lock(mutex_);
    auto token = context->client_metadata().find("token");
    last_token_ = token == context->client_metadata().end()
                      ? ""
                      : std::string(token->second.data(), token->second.size());
    time_left_ = context->deadline() - std::chrono::system_clock::now();
    if (answers_.empty()) return grpc::Status::OK;
    grpc::Status answer = answers_.front();
    answers_.erase(answers_.begin());
    return answer;
  }

  int port_ = 0;
  std::unique_ptr<grpc::Server> server_;
  std::mutex mutex_;
  std::vector<grpc::Status> answers_;
  std::string last_token_;
  std::chrono::system_clock::duration time_left_{};
};

Options To(std::vector<std::string> endpoints) {
  Options options;
  options.endpoints = std::move(endpoints);
  options.dial_timeout = absl::Seconds(30);  // Long enough for slow machines.
  return options;
}

constexpr CallOptions kPatient{.timeout = absl::Seconds(60)};

grpc::Status Unavailable(const char* text) { return {grpc::StatusCode::UNAVAILABLE, text}; }

// An endpoint that refuses connections: its server was stopped.
std::string DeadEndpoint() {
  FakeServer server;
  return server.endpoint();
}

// Sends `reply` to every client and closes the connection.
class RawServer {
 public:
  explicit RawServer(std::string reply) : reply_(std::move(reply)) {
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t length = sizeof(address);
    REQUIRE(bind(listener_, reinterpret_cast<sockaddr*>(&address), length) == 0);
    REQUIRE(listen(listener_, 16) == 0);
    REQUIRE(getsockname(listener_, reinterpret_cast<sockaddr*>(&address), &length) == 0);
    port_ = ntohs(address.sin_port);
    thread_ = std::thread([this] { Run(); });
  }
  ~RawServer() {
    shutdown(listener_, SHUT_RDWR);
    thread_.join();
    close(listener_);
  }
  RawServer(const RawServer&) = delete;
  RawServer& operator=(const RawServer&) = delete;

  std::string endpoint() const { return "127.0.0.1:" + std::to_string(port_); }

 private:
  void Run() {
    for (int client = 0; (client = accept(listener_, nullptr, nullptr)) >= 0; close(client)) {
      char request[4096];
      if (read(client, request, sizeof(request)) <= 0) continue;
      if (write(client, reply_.data(), reply_.size()) < 0) continue;
    }
  }

  const std::string reply_;
  const int listener_ = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  int port_ = 0;
  std::thread thread_;
};

TEST_CASE("a write is retried only if it was certainly not carried out") {
  struct Case {
    Code code;
    const char* text;
    WriteOutcome outcome;
    bool retry;
  };
  const Case cases[] = {
      {Code::kOk, "", WriteOutcome::kDone, false},
      {Code::kUnavailable, "etcdserver: no leader", WriteOutcome::kNotDone, true},
      {Code::kUnavailable, "etcdserver: leader changed", WriteOutcome::kUnknown, false},
      {Code::kUnavailable, "etcdserver: request timed out", WriteOutcome::kUnknown, false},
      {Code::kUnavailable, "etcdserver: server stopped", WriteOutcome::kUnknown, false},
      {Code::kUnavailable, "Socket closed", WriteOutcome::kUnknown, false},
      {Code::kUnavailable, "failed to connect to all addresses; last error: Connection refused",
       WriteOutcome::kNotDone, true},
      {Code::kDeadlineExceeded, "Deadline Exceeded", WriteOutcome::kUnknown, false},
      {Code::kCancelled, "", WriteOutcome::kUnknown, false},
      {Code::kInternal, "Received RST_STREAM", WriteOutcome::kUnknown, false},
      {Code::kUnknown, "anything", WriteOutcome::kUnknown, false},
      {Code::kUnknown, "etcdserver: too many requests", WriteOutcome::kNotDone, true},
      {Code::kResourceExhausted, "etcdserver: too many requests", WriteOutcome::kNotDone, true},
      {Code::kResourceExhausted, "etcdserver: mvcc: database space exceeded",
       WriteOutcome::kUnknown, false},
      {Code::kResourceExhausted, "Received message larger than max (9 vs. 8)",
       WriteOutcome::kUnknown, false},
      {Code::kResourceExhausted, "Sent message larger than max (9 vs. 8)", WriteOutcome::kNotDone,
       false},
      {Code::kInvalidArgument, "etcdserver: request is too large", WriteOutcome::kNotDone, false},
      {Code::kNotFound, "etcdserver: requested lease not found", WriteOutcome::kNotDone, false},
      {Code::kFailedPrecondition, "etcdserver: not capable", WriteOutcome::kNotDone, false},
      {Code::kOutOfRange, "etcdserver: mvcc: required revision has been compacted",
       WriteOutcome::kNotDone, false},
      {Code::kPermissionDenied, "etcdserver: permission denied", WriteOutcome::kNotDone, false},
      {Code::kUnimplemented, "", WriteOutcome::kNotDone, false},
  };
  for (const Case& c : cases) {
    INFO(c.text);
    RetryDecision decision = ClassifyError(Kind::kWrite, {c.code, c.text});
    CHECK(decision.outcome == c.outcome);
    CHECK(decision.retry == c.retry);
    CHECK_FALSE((decision.retry && decision.outcome != WriteOutcome::kNotDone));
  }
}

TEST_CASE("the details of a member's error count instead of its code and text") {
  const auto classify = [](ErrorDetails::Outcome outcome, const absl::Status& error) {
    return ClassifyError(Kind::kWrite, WithOutcome(outcome, error));
  };
  const RetryDecision turned_away =
      classify(ErrorDetails::OUTCOME_NOT_APPLIED, absl::UnavailableError("any"));
  CHECK((turned_away.retry && turned_away.outcome == WriteOutcome::kNotDone));
  const RetryDecision lost =
      classify(ErrorDetails::OUTCOME_UNKNOWN, absl::UnavailableError("etcdserver: no leader"));
  CHECK((!lost.retry && lost.outcome == WriteOutcome::kUnknown));
}

TEST_CASE("a read is retried if another endpoint may answer it") {
  CHECK(ClassifyError(Kind::kRead, {Code::kUnavailable, "Socket closed"}).retry);
  CHECK(ClassifyError(Kind::kRead, {Code::kUnavailable, "etcdserver: leader changed"}).retry);
  CHECK(ClassifyError(Kind::kRead, {Code::kDeadlineExceeded, ""}).retry);
  CHECK(ClassifyError(Kind::kRead, {Code::kUnknown, "etcdserver: too many requests"}).retry);
  CHECK_FALSE(ClassifyError(Kind::kRead, {Code::kOutOfRange, "compacted"}).retry);
  CHECK_FALSE(ClassifyError(Kind::kRead, {Code::kInvalidArgument, "key is not provided"}).retry);
}

TEST_CASE("invalid endpoints are refused with the reason") {
  for (const char* good :
       {"127.0.0.1:2379", "http://db:2379", "https://db:2379/", "[::1]:2379", "unix:/run/kvd.sock",
        "unix:///run/kvd.sock", ":2379", "http://db:2379/v3", "https://[127.0.0.1]:2379"}) {
    INFO(good);
    CHECK(RpcClient::Check(To({good})).ok());
  }
  for (const char* bad : {"", "db", "db:", "db:port", ":", "::1", "http://", "ftp://db:2379",
                          "db:2379/v3", "unix:", "[::1]"}) {
    INFO(bad);
    absl::Status status = RpcClient::Check(To({bad}));
    CHECK(status.code() == Code::kInvalidArgument);
    CHECK(std::string(status.message()).find("host:port") != std::string::npos);
  }
  CHECK_FALSE(RpcClient::Check(To({})).ok());
}

TEST_CASE("a read is retried at the next endpoint") {
  FakeServer first;
  FakeServer second;
  first.Say({Unavailable("etcdserver: leader changed")});
  RpcClient client(To({first.endpoint(), second.endpoint()}));
  auto answer = client.CallAndWait(kRange, pb::RangeRequest(), kPatient);
  REQUIRE(answer.ok());
  CHECK(answer.endpoint == second.endpoint());
  CHECK(first.ranges == 1);

  SECTION("and later calls stay there") {
    CHECK(client.CallAndWait(kPut, pb::PutRequest(), kPatient).endpoint == second.endpoint());
    CHECK(first.puts == 0);
  }
}

TEST_CASE("after an attempt timed out, the next endpoint gets all the remaining time") {
  FakeServer first;
  FakeServer second;
  first.Say({{grpc::StatusCode::DEADLINE_EXCEEDED, "too long"}});
  RpcClient client(To({first.endpoint(), second.endpoint()}));
  const CallOptions call{.timeout = absl::Hours(10), .attempt_timeout = absl::Hours(1)};
  REQUIRE(client.CallAndWait(kRange, pb::RangeRequest(), call).ok());
  CHECK(first.time_left() < std::chrono::hours(2));
  CHECK(second.time_left() > std::chrono::hours(8));
}

TEST_CASE("a read with a single endpoint is retried until it succeeds") {
  FakeServer server;
  server.Say({Unavailable("etcdserver: no leader"), Unavailable("etcdserver: no leader"),
              Unavailable("etcdserver: request timed out")});
  RpcClient client(To({server.endpoint()}));
  CHECK(client.CallAndWait(kRange, pb::RangeRequest(), kPatient).ok());
  CHECK(server.ranges == 4);
}

TEST_CASE("a write with an unknown outcome is sent once and reported") {
  FakeServer first;
  FakeServer second;
  first.Say({Unavailable("etcdserver: request timed out")});
  RpcClient client(To({first.endpoint(), second.endpoint()}));
  auto answer = client.CallAndWait(kPut, pb::PutRequest(), kPatient);
  CHECK(answer.status.code() == Code::kUnavailable);
  CHECK(answer.outcome == WriteOutcome::kUnknown);
  CHECK(answer.endpoint == first.endpoint());
  CHECK(first.puts + second.puts == 1);
  // The next call starts at the other endpoint.
  CHECK(client.CallAndWait(kPut, pb::PutRequest(), kPatient).endpoint == second.endpoint());
}

TEST_CASE("a write that was refused before it was carried out is retried") {
  FakeServer server;
  server.Say({Unavailable("etcdserver: no leader"),
              {grpc::StatusCode::UNKNOWN, "etcdserver: too many requests"}});
  RpcClient client(To({server.endpoint()}));
  auto answer = client.CallAndWait(kPut, pb::PutRequest(), kPatient);
  CHECK(answer.ok());
  CHECK(answer.outcome == WriteOutcome::kDone);
  CHECK(server.puts == 3);
}

TEST_CASE("a write is sent once, to the next endpoint, if the first one refuses connections") {
  FakeServer living;
  RpcClient client(To({DeadEndpoint(), living.endpoint()}));
  auto answer = client.CallAndWait(kPut, pb::PutRequest(), kPatient);
  CHECK(answer.ok());
  CHECK(answer.endpoint == living.endpoint());
  CHECK(living.puts == 1);
}

TEST_CASE(
    "if no endpoint can be reached, nothing was carried out and the error names every endpoint") {
  std::vector<std::string> dead = {DeadEndpoint(), DeadEndpoint()};
  Options options = To(dead);
  options.dial_timeout = absl::Milliseconds(100);
  RpcClient client(options);
  auto put = client.CallAndWait(kPut, pb::PutRequest(), kPatient);
  CHECK(put.status.code() == Code::kUnavailable);
  CHECK(put.outcome == WriteOutcome::kNotDone);
  for (const std::string& endpoint : dead) {
    CHECK(std::string(put.status.message()).find(endpoint) != std::string::npos);
  }
  CHECK(client.CallAndWait(kRange, pb::RangeRequest(), kPatient).outcome == WriteOutcome::kNotDone);
}

// The error of a put to this endpoint.
std::string ErrorOfPut(const std::string& endpoint) {
  Options options = To({endpoint});
  options.dial_timeout = absl::Seconds(3);  // The server must have responded by then.
  const absl::Status status =
      RpcClient(options).CallAndWait(kPut, pb::PutRequest(), kPatient).status;
  return {status.message().data(), status.message().size()};
}

TEST_CASE("the error says so if the port belongs to another service") {
  // As the peer port of kvd: a gRPC server without the services of etcd.
  pb::Cluster::Service other;
  int port = 0;
  grpc::ServerBuilder builder;
  builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port);
  builder.RegisterService(&other);
  const auto server = builder.BuildAndStart();
  CHECK(ErrorOfPut("127.0.0.1:" + std::to_string(port)).find("not its peer port") !=
        std::string::npos);

  // As the admin port.
  CHECK(ErrorOfPut(RawServer("HTTP/1.1 400 Bad Request\r\n\r\n").endpoint()).find("client port") !=
        std::string::npos);
  // As a server that expects TLS.
  CHECK(ErrorOfPut(RawServer("").endpoint()).find("https://") != std::string::npos);
}

TEST_CASE("many calls can be in flight and each is answered once") {
  FakeServer server;
  std::atomic<int> answered = 0;
  {
    RpcClient client(To({server.endpoint()}));
    for (int i = 0; i < 200; ++i) {
      client.Call(
          kPut, pb::PutRequest(), kPatient,
          [&answered](CallResult<pb::PutResponse> answer) { answered += answer.ok() ? 1 : 0; });
    }
  }
  CHECK(answered == 200);
  CHECK(server.puts == 200);
}

TEST_CASE("calls in flight are answered when the server stops") {
  auto server = std::make_unique<FakeServer>();
  std::atomic<int> answered = 0;
  {
    RpcClient client(To({server->endpoint()}));
    REQUIRE(client.CallAndWait(kRange, pb::RangeRequest(), kPatient).ok());
    for (int i = 0; i < 100; ++i) {
      client.Call(kPut, pb::PutRequest(), kPatient,
                  [&answered](const CallResult<pb::PutResponse>&) { ++answered; });
      if (i == 50) server->Stop();
    }
  }
  CHECK(answered == 100);
}

TEST_CASE("the responses of a stream arrive in order") {
  FakeServer server;
  RpcClient client(To({DeadEndpoint(), server.endpoint()}));
  std::string keys;
  const auto take = [&keys](const pb::RangeStreamResponse& part) {
    keys += part.range_response().kvs(0).key();
    return keys == "X0" ? absl::CancelledError("enough") : absl::OkStatus();
  };
  auto answer = client.StreamAndWait(kRangeStream, pb::RangeRequest(), kPatient, take);
  CHECK(answer.ok());
  CHECK(answer.endpoint == server.endpoint());
  CHECK(keys == "012");

  // After the callback returns an error, it is not called again.
  keys = "X";
  answer = client.StreamAndWait(kRangeStream, pb::RangeRequest(), kPatient, take);
  CHECK(answer.status.message() == "enough");
  CHECK(keys == "X0");
}

TEST_CASE("a token is requested first and renewed when the server rejects it") {
  FakeServer server;
  Options options = To({server.endpoint()});
  options.user = "ann";
  options.password = "secret";
  RpcClient client(options);
  REQUIRE(client.CallAndWait(kPut, pb::PutRequest(), kPatient).ok());
  CHECK(server.last_token() == "token-1");
  server.Say({{grpc::StatusCode::UNAUTHENTICATED, "etcdserver: invalid auth token"}});
  REQUIRE(client.CallAndWait(kPut, pb::PutRequest(), kPatient).ok());
  CHECK(server.last_token() == "token-2");
}

TEST_CASE("a wrong password fails the call before it is sent") {
  FakeServer server;
  Options options = To({server.endpoint()});
  options.user = "ann";
  options.password = "guess";
  RpcClient client(options);
  auto answer = client.CallAndWait(kPut, pb::PutRequest(), kPatient);
  CHECK(answer.status.code() == Code::kInvalidArgument);
  CHECK(answer.outcome == WriteOutcome::kNotDone);
  CHECK(server.puts == 0);
}

}  // namespace
}  // namespace kv::client
