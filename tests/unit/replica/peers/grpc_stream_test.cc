#include "server/replica/peers/grpc_stream.h"

#include <catch2/catch_test_macros.hpp>

#include <string>
#include <vector>

#include "base/status.h"
#include "server/raft/random.h"

namespace kv {
namespace {

constexpr size_t kMessageMax = size_t{4} << 20;
constexpr std::string_view kMethod = "/test.Service/Method";

// Two ends, and the bytes between them in pieces of random size.
struct Call {
  explicit Call(uint64_t seed) : chance(seed) {}

  // Passes bytes until nothing moves. Messages that arrive are taken at once.
  void Run() {
    while (Pass(caller, callee, at_callee) || Pass(callee, caller, at_caller)) {
    }
  }
  bool Pass(GrpcStream& from, GrpcStream& to, std::vector<std::string>& arrived) {
    const std::string output = from.Output(1 + chance.Below(100'000));
    for (size_t at = 0; at < output.size();) {
      const size_t size = 1 + chance.Below(output.size() - at);
      const absl::Status valid = to.Receive(std::string_view(output).substr(at, size));
      INFO(Describe(valid));
      REQUIRE(valid.ok());
      at += size;
    }
    while (takes) {
      auto message = to.Take();
      if (!message) break;
      arrived.push_back(*std::move(message));
    }
    return !output.empty();
  }

  raft::SplitMix64 chance;
  GrpcStream caller{kMethod, kMessageMax};
  GrpcStream callee{GrpcStream::kCallee, kMessageMax};
  std::vector<std::string> at_callee;
  std::vector<std::string> at_caller;
  bool takes = true;
};

}  // namespace

TEST_CASE("messages of any size pass in order, both ways, in whatever pieces") {
  for (uint64_t seed = 1; seed <= 20; ++seed) {
    INFO("seed " << seed);
    Call call(seed);
    std::vector<std::string> there;
    std::vector<std::string> back;
    for (int i = 0; i < 30; ++i) {
      const size_t size =
          call.chance.Below(8) == 0 ? call.chance.Below(kMessageMax) : call.chance.Below(300);
      const char letter = static_cast<char>('a' + i % 26);
      call.caller.Send(there.emplace_back(size, letter));
      // The callee may send as soon as it knows the method.
      if (!call.callee.method().empty()) call.callee.Send(back.emplace_back(size / 2, letter));
      if (call.chance.Below(3) == 0) call.Run();
    }
    call.Run();
    CHECK(call.callee.method() == kMethod);
    CHECK(call.caller.accepted());
    CHECK((call.at_callee == there));
    CHECK((call.at_caller == back));
    CHECK(call.caller.unsent_bytes() == 0);
    CHECK(!call.callee.closed());
    call.caller.Close(absl::OkStatus());
    call.Run();
    CHECK(call.callee.closed()->ok());
    call.callee.Send("last");
    call.callee.Close(absl::NotFoundError("50% of it"));
    call.Run();
    CHECK(call.at_caller.back() == "last");
    CHECK(call.caller.closed()->code() == absl::StatusCode::kNotFound);
  }
}

TEST_CASE("whoever does not take its messages holds the other end back") {
  Call call(1);
  call.takes = false;
  for (int i = 0; i < 100; ++i) call.caller.Send(std::string(size_t{1} << 20, 'x'));
  call.Run();
  const size_t held = call.callee.bytes();
  CHECK(held < size_t{20} << 20);
  CHECK(call.caller.unsent_bytes() > size_t{80} << 20);
  call.takes = true;
  call.Run();
  CHECK(call.at_callee.size() == 100);
  CHECK(call.caller.unsent_bytes() == 0);
}

TEST_CASE("pings are answered during a call") {
  Call call(1);
  call.Run();
  call.caller.Ping();
  const std::string ping = call.caller.Output(1000);
  REQUIRE(call.callee.Receive(ping).ok());
  CHECK(call.callee.Output(1000).size() == ping.size());
}

TEST_CASE("the method of a call is known only when all its headers are valid") {
  GrpcStream caller(kMethod, kMessageMax);
  GrpcStream callee(GrpcStream::kCallee, kMessageMax);
  const std::string bytes = caller.Output(1000);  // They end with the headers.
  REQUIRE(callee.Receive(bytes.substr(0, bytes.size() - 1)).ok());
  CHECK(callee.method().empty());
  REQUIRE(callee.Receive(bytes.substr(bytes.size() - 1)).ok());
  CHECK(callee.method() == kMethod);
}

TEST_CASE("a message that is too long, and bytes that are no HTTP/2, end the connection") {
  GrpcStream caller(kMethod, kMessageMax);
  GrpcStream callee(GrpcStream::kCallee, 1000);
  caller.Send(std::string(1001, 'x'));
  CHECK(callee.Receive(caller.Output(100'000)).message() ==
        "grpc: received message larger than max (1001 vs. 1000)");

  GrpcStream other(GrpcStream::kCallee, kMessageMax);
  CHECK(!other.Receive("GET / HTTP/1.1\r\nHost: somebody\r\n\r\n").ok());
  GrpcStream third(kMethod, kMessageMax);
  third.Receive("HTTP/1.1 400 Bad Request\r\n\r\n").IgnoreError();
  third.Output(1000);  // Tells the other end what is wrong.
  third.Receive("more").IgnoreError();
  INFO(Describe(third.closed().value_or(absl::OkStatus())));
  CHECK((third.closed() && !third.closed()->ok()));
}

TEST_CASE("a response that ends without a gRPC status is an error") {
  Call call(1);
  call.Run();
  // An empty DATA frame that ends stream 1.
  REQUIRE(call.caller.Receive({"\0\0\0\0\1\0\0\0\1", 9}).ok());
  CHECK(absl::IsUnknown(call.caller.closed().value()));
}

TEST_CASE("random and damaged bytes never end the process") {
  for (uint64_t seed = 1; seed <= 300; ++seed) {
    raft::SplitMix64 chance(seed);
    GrpcStream caller(kMethod, kMessageMax);
    for (int i = 0; i < 5; ++i) caller.Send(std::string(chance.Below(5000), 'x'));
    std::string bytes = caller.Output(100'000);
    for (uint64_t corruption = chance.Below(4); corruption > 0; --corruption) {
      bytes[24 + chance.Below(bytes.size() - 24)] = static_cast<char>(chance.Below(256));
    }
    GrpcStream callee(GrpcStream::kCallee, kMessageMax);
    callee.Receive(bytes).IgnoreError();
    while (callee.Take()) {
    }
    callee.Send("answer");
    caller.Receive(callee.Output(100'000)).IgnoreError();
  }
}

}  // namespace kv
