// Tests the sessions and retries of kvd::Client's writes against a server with scripted responses.
#include <grpcpp/server.h>
#include <grpcpp/server_builder.h>
#include <kvd/client.h>

#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <chrono>
#include <deque>
#include <functional>
#include <future>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "client/cpp/rpc_client.h"
#include "proto/error_details.h"
#include "proto/etcd/rpc.grpc.pb.h"
#include "proto/kvd/v1/kv.grpc.pb.h"

namespace kv::client {
namespace {

using kvd::ErrorKind;
using kvd::KindOf;
using Requests = std::vector<std::string>;
using Reply = std::function<grpc::Status(grpc::ServerContext&)>;

// An error as a member sends it, for an attempt that changed nothing.
Reply Rejection(grpc::StatusCode code, ErrorDetails::Reason reason, bool is_final = false) {
  ErrorDetails details;
  details.set_reason(reason);
  details.set_outcome(ErrorDetails::OUTCOME_NOT_APPLIED);
  details.set_is_final(is_final);
  return [=](grpc::ServerContext& context) {
    context.AddTrailingMetadata(kErrorTrailer, details.SerializeAsString());
    return grpc::Status(code, ErrorDetails::Reason_Name(reason));
  };
}
Reply BareError(grpc::StatusCode code, const char* text) {
  return [=](grpc::ServerContext&) { return grpc::Status(code, text); };
}
Reply Success() { return BareError(grpc::OK, ""); }
Reply LostResponse() { return BareError(grpc::UNAVAILABLE, "Socket closed"); }
Reply Expired() { return Rejection(grpc::ABORTED, ErrorDetails::REASON_SESSION_EXPIRED); }
Reply Denied() {
  return Rejection(grpc::PERMISSION_DENIED, ErrorDetails::REASON_PERMISSION_DENIED);
}

// Records each request as "open", "get", "etcd put" or "SESSION/SEQUENCE".
class SessionServer final : public kvd::v1::KV::Service, public pb::KV::Service {
 public:
  // The replies to the next requests, in order. Later ones succeed.
  explicit SessionServer(std::deque<Reply> replies) : replies_(std::move(replies)) {
    grpc::ServerBuilder builder;
    builder.AddListeningPort("127.0.0.1:0", grpc::InsecureServerCredentials(), &port_);
    builder.RegisterService(static_cast<kvd::v1::KV::Service*>(this));
    builder.RegisterService(static_cast<pb::KV::Service*>(this));
    server_ = builder.BuildAndStart();
  }
  ~SessionServer() override { server_->Shutdown(std::chrono::system_clock::now()); }

  kvd::Client Connect() const {
    const std::string endpoint = "127.0.0.1:" + std::to_string(port_);
    return kvd::Client::Connect({.endpoints = {endpoint}, .timeout = absl::Minutes(2)}).value();
  }
  Requests requests() {
    const std::lock_guard lock(mutex_);
    return requests_;
  }

  grpc::Status OpenSession(grpc::ServerContext* context, const kvd::v1::OpenSessionRequest*,
                           kvd::v1::OpenSessionResponse* response) override {
    response->set_session(std::string(1, next_session_++));
    return Respond(*context, "open");
  }
  grpc::Status Put(grpc::ServerContext* context, const kvd::v1::PutRequest* request,
                   kvd::v1::PutResponse*) override {
    return Respond(*context, NameOf(request->write_id()));
  }
  grpc::Status PutWithTtl(grpc::ServerContext* context, const kvd::v1::PutWithTtlRequest* request,
                          kvd::v1::PutResponse*) override {
    return Respond(*context, NameOf(request->write_id()));
  }
  grpc::Status Delete(grpc::ServerContext* context, const kvd::v1::DeleteRequest* request,
                      kvd::v1::DeleteResponse*) override {
    return Respond(*context, NameOf(request->write_id()));
  }
  grpc::Status Increment(grpc::ServerContext* context, const kvd::v1::IncrementRequest* request,
                         kvd::v1::IncrementResponse*) override {
    return Respond(*context, NameOf(request->write_id()));
  }
  grpc::Status Put(grpc::ServerContext* context, const pb::PutRequest*, pb::PutResponse*) override {
    return Respond(*context, "etcd put");
  }
  grpc::Status Range(grpc::ServerContext* context, const pb::RangeRequest*,
                     pb::RangeResponse*) override {
    return Respond(*context, "get");
  }

 private:
  static std::string NameOf(const kvd::v1::WriteId& id) {
    return id.session() + "/" + std::to_string(id.sequence());
  }

  grpc::Status Respond(grpc::ServerContext& context, std::string request) {
    std::unique_lock lock(mutex_);
    requests_.push_back(std::move(request));
    if (replies_.empty()) return grpc::Status::OK;
    const Reply reply = std::move(replies_.front());
    replies_.pop_front();
    lock.unlock();
    return reply(context);
  }

  int port_ = 0;
  std::atomic<char> next_session_ = 'a';
  std::mutex mutex_;
  std::deque<Reply> replies_;
  Requests requests_;
  std::unique_ptr<grpc::Server> server_;
};

TEST_CASE("each single-key write keeps its identity until it has a response") {
  std::deque<Reply> replies = {Success(), Success()};
  for (int write = 0; write < 5; ++write)
    replies.insert(replies.end(), {LostResponse(), Success()});
  SessionServer server(replies);
  const kvd::Client client = server.Connect();
  CHECK(client.Get("k").ok());
  CHECK(client.Put("k", "v").ok());
  CHECK(client.Put("k", "v", {.ttl = absl::Hours(1)}).ok());
  CHECK(client.CompareAndSwap("k", 0, "v").value_or(false));
  CHECK(client.Increment("k").ok());
  CHECK(client.Delete({"k"}).ok());
  CHECK(server.requests() == Requests{"get", "open", "a/1", "a/1", "a/2", "a/2", "a/3", "a/3",
                                      "a/4", "a/4", "a/5", "a/5"});
}

TEST_CASE("concurrent writes don't share a session") {
  std::unique_ptr<kvd::Client> client;
  const Reply writes_meanwhile = [&client](grpc::ServerContext&) {
    return client->Put("k", "v").ok() ? grpc::Status::OK : grpc::Status::CANCELLED;
  };
  SessionServer server({Success(), writes_meanwhile});
  client = std::make_unique<kvd::Client>(server.Connect());
  CHECK(client->Put("k", "v").ok());
  CHECK(server.requests() == Requests{"open", "a/1", "open", "b/1"});
}

TEST_CASE("only a final result settles a write that is in doubt") {
  const Reply not_a_number =
      Rejection(grpc::FAILED_PRECONDITION, ErrorDetails::REASON_NOT_A_NUMBER, /*is_final=*/true);
  SessionServer server({Success(), Denied(), LostResponse(), Denied(), not_a_number});
  const kvd::Client client = server.Connect();
  CHECK(KindOf(client.Increment("k").status()) == ErrorKind::kPermissionDenied);
  CHECK(KindOf(client.Increment("k").status()) == ErrorKind::kInvalidRequest);
  CHECK(server.requests() == Requests{"open", "a/1", "a/2", "a/2", "a/2"});
}

TEST_CASE("a write moves to a new session only if no attempt is in doubt") {
  const Reply no_leader = Rejection(grpc::UNAVAILABLE, ErrorDetails::REASON_NO_LEADER);
  SessionServer server({Success(), no_leader, Expired(), Success(), LostResponse(), Expired()});
  const kvd::Client client = server.Connect();
  const absl::Status error = client.Put("k", "v").status();
  CHECK((absl::IsUnavailable(error) && KindOf(error) == ErrorKind::kOutcomeUnknown));
  CHECK(client.Put("k", "v").ok());
  CHECK(server.requests() == Requests{"open", "a/1", "a/1", "open", "b/1", "b/1", "open", "c/1"});
}

TEST_CASE("without a session a put is sent once, until the cluster hands one out") {
  const Reply too_old =
      Rejection(grpc::FAILED_PRECONDITION, ErrorDetails::REASON_CLUSTER_VERSION_TOO_LOW);
  const Reply full = Rejection(grpc::RESOURCE_EXHAUSTED, ErrorDetails::REASON_LIMIT_REACHED);
  for (const auto& [refusal, code] :
       {std::pair{BareError(grpc::UNIMPLEMENTED, ""), absl::StatusCode::kUnimplemented},
        {too_old, absl::StatusCode::kUnimplemented},
        {full, absl::StatusCode::kResourceExhausted}}) {
    SessionServer server({refusal, refusal, LostResponse()});
    const kvd::Client client = server.Connect();
    const absl::Status error = client.Increment("k").status();
    CHECK((error.code() == code && kvd::IsPermanent(error)));
    CHECK(kvd::OutcomeUnknown(client.Put("k", "v").status()));
    CHECK(server.requests() == Requests{"open", "open", "etcd put"});
    while (server.requests().back() == "etcd put") {
      REQUIRE(client.Put("k", "v").ok());
      std::this_thread::sleep_for(std::chrono::milliseconds(20));
    }
    CHECK(server.requests().back() == "c/1");
  }
}

TEST_CASE("a fence is never sent to a server that would ignore it") {
  SessionServer server({BareError(grpc::UNIMPLEMENTED, "")});
  const kvd::PutOptions options{.ttl = absl::Hours(1), .fence = kvd::Fence{"lock/1", 2, 3}};
  CHECK(KindOf(server.Connect().Put("k", "v", options).status()) == ErrorKind::kUnsupported);
  CHECK(server.requests() == Requests{"open"});
}

TEST_CASE("missing credentials have the same code as in etcd's API") {
  SessionServer server(
      {Success(), Rejection(grpc::UNAUTHENTICATED, ErrorDetails::REASON_CREDENTIALS_MISSING)});
  const absl::Status error = server.Connect().Put("k", "v").status();
  CHECK((absl::IsInvalidArgument(error) && KindOf(error) == ErrorKind::kUnauthenticated));
}

TEST_CASE("a large write gets time to cross a slow link before it is retried") {
  std::promise<std::chrono::system_clock::time_point> deadline;
  const Reply notes_deadline = [&deadline](grpc::ServerContext& context) {
    deadline.set_value(context.deadline());
    return grpc::Status::OK;
  };
  SessionServer server({Success(), notes_deadline});
  const auto began = std::chrono::system_clock::now();
  REQUIRE(server.Connect().Put("k", std::string(1'000'000, 'v')).ok());
  CHECK(deadline.get_future().get() - began > std::chrono::seconds(10));
}

TEST_CASE("a write leaves a hung connection, even if there is only one endpoint") {
  std::promise<std::string> hung;
  const Reply hangs = [&hung](grpc::ServerContext& context) {
    hung.set_value(context.peer());
    std::this_thread::sleep_until(context.deadline());
    return grpc::Status(grpc::DEADLINE_EXCEEDED, "");
  };
  std::promise<std::string> next;
  const Reply responds = [&next](grpc::ServerContext& context) {
    next.set_value(context.peer());
    return grpc::Status::OK;
  };
  SessionServer server({Success(), hangs, responds});
  REQUIRE(server.Connect().Put("k", "v").ok());
  CHECK(hung.get_future().get() != next.get_future().get());
  CHECK(server.requests() == Requests{"open", "a/1", "a/1"});
}

TEST_CASE("a write to a learner fails at once if there is no other endpoint") {
  const Reply learner = Rejection(grpc::UNAVAILABLE, ErrorDetails::REASON_LEARNER);
  SessionServer server({Success(), learner});
  CHECK(absl::IsFailedPrecondition(server.Connect().Put("k", "v").status()));
}

}  // namespace
}  // namespace kv::client
