// The Watch service of a member, over a real gRPC channel.
//
// The commands in scripts/. A stream has a name; requests and responses are protobuf text.
//
//     open STREAM                    starts a Watch call
//     send STREAM REQUEST            WatchRequest
//     read STREAM [COUNT]            prints the next responses
//     ask STREAM REQUEST             send and read
//     close STREAM                   the client closes its side
//     cancel STREAM                  cancels the call and prints its status
//     KV/METHOD REQUEST              makes a unary call (contract_rows.h)
//
// In requests @N{…} is expanded as in contract_rows.h; long values are printed as their length. The
// responses are those of etcd 3.7.3. KVD_WATCH_ENDPOINT=host:port and KVD_WATCH_SCRIPT=path run one
// script against a running server with an empty store.
#include <fmt/format.h>
#include <google/protobuf/text_format.h>
#include <grpcpp/create_channel.h>
#include <grpcpp/security/credentials.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <chrono>
#include <cstdlib>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "base/check.h"
#include "base/status.h"
#include "proto/etcd/rpc.grpc.pb.h"
#include "server/api/rpc/errors.h"
#include "tests/support/allocated_bytes.h"
#include "tests/support/script.h"
#include "tests/unit/api/services/contract_rows.h"
#include "tests/unit/api/services/lone_member.h"
#include "tests/unit/api/services/show.h"
#include "tests/unit/net/http/http2_client.h"

namespace kv::api {
namespace {

using namespace etcdserverpb;  // NOLINT(google-build-using-namespace)

void Shorten(std::string* value) {
  if (value->size() > 40) *value = fmt::format("<{} bytes>", value->size());
}

using api::Show;  // The overload below would hide these.

std::string Show(WatchResponse response) {
  response.mutable_header()->clear_cluster_id();
  response.mutable_header()->clear_member_id();
  response.mutable_header()->clear_raft_term();
  for (mvccpb::Event& event : *response.mutable_events()) {
    Shorten(event.mutable_kv()->mutable_value());
    if (event.has_prev_kv()) Shorten(event.mutable_prev_kv()->mutable_value());
  }
  google::protobuf::TextFormat::Printer printer;
  printer.SetSingleLineMode(true);
  std::string text;
  KV_CHECK(printer.PrintToString(response, &text));
  while (text.ends_with(' ')) text.pop_back();
  return text;
}

// One Watch call. Reading fails if no message arrives for a while.
class Stream {
 public:
  explicit Stream(const std::shared_ptr<grpc::Channel>& channel, bool requires_leader = false)
      : stub_(etcdserverpb::Watch::NewStub(channel)) {
    context_.set_deadline(std::chrono::system_clock::now() + std::chrono::minutes(2));
    if (requires_leader) context_.AddMetadata("hasleader", "true");
    stream_ = stub_->Watch(&context_);
  }
  ~Stream() {
    if (!finished_) Cancel();
  }

  void Send(const std::string& text) {
    WatchRequest request;
    REQUIRE(google::protobuf::TextFormat::ParseFromString(ExpandRow(text), &request));
    REQUIRE(stream_->Write(request));
  }
  void Close() { stream_->WritesDone(); }
  bool Read(WatchResponse* response) { return stream_->Read(response); }
  WatchResponse Next() {
    WatchResponse response;
    REQUIRE(Read(&response));
    return response;
  }
  WatchResponse Ask(const std::string& text) {
    Send(text);
    return Next();
  }
  grpc::Status Finish() {
    finished_ = true;
    WatchResponse rest;
    while (Read(&rest)) {
    }
    return stream_->Finish();
  }
  grpc::Status Cancel() {
    context_.TryCancel();
    return {Finish().error_code(), "CANCELLED"};  // The text depends on the release of gRPC.
  }

 private:
  const std::unique_ptr<etcdserverpb::Watch::Stub> stub_;
  grpc::ClientContext context_;
  std::unique_ptr<grpc::ClientReaderWriter<WatchRequest, WatchResponse>> stream_;
  bool finished_ = false;
};

class Dialogue {
 public:
  explicit Dialogue(std::shared_ptr<grpc::Channel> channel) : channel_(std::move(channel)) {}

  std::string Do(const ScriptBlock& block) {
    std::string out;
    for (const std::string& line : block.input) out += DoLine(line);
    return out;
  }

 private:
  static std::string_view Cut(std::string_view* rest) {
    const size_t space = rest->find(' ');
    const std::string_view word = rest->substr(0, space);
    rest->remove_prefix(space == std::string_view::npos ? rest->size() : space + 1);
    return word;
  }

  std::string DoLine(std::string_view rest) {
    const std::string command(Cut(&rest));
    if (command.starts_with("KV/")) {
      return AskContractRow(
                 channel_,
                 {.line = 0, .method = command, .request = std::string(rest), .answer = {}}) +
             "\n";
    }
    std::unique_ptr<Stream>& stream = streams_[std::string(Cut(&rest))];
    const std::string text(rest);
    if (command == "open") {
      stream = std::make_unique<Stream>(channel_);
    } else if (command == "send") {
      stream->Send(text);
    } else if (command == "ask") {
      return Show(stream->Ask(text)) + "\n";
    } else if (command == "close") {
      stream->Close();
    } else if (command == "cancel") {
      return Show(stream->Cancel()) + "\n";
    } else if (command == "read") {
      std::string out;
      for (int left = text.empty() ? 1 : std::stoi(text); left > 0; --left) {
        out += Show(stream->Next()) + "\n";
      }
      return out;
    } else {
      return "unknown command\n";
    }
    return "";
  }

  const std::shared_ptr<grpc::Channel> channel_;
  std::map<std::string, std::unique_ptr<Stream>> streams_;
};

void Run(const std::string& script, const std::shared_ptr<grpc::Channel>& channel) {
  Dialogue dialogue(channel);
  for (const std::string& difference :
       RunScript(script, [&](const ScriptBlock& block) { return dialogue.Do(block); })) {
    FAIL_CHECK(difference);
  }
}

// The value of a metric without labels.
uint64_t Metric(LoneMember& member, const std::string& name) {
  const std::string page = member.metrics().Scrape();
  const size_t at = page.find("\n" + name + " ");
  REQUIRE(at != std::string::npos);
  return static_cast<uint64_t>(std::stod(page.substr(at + name.size() + 2)));
}

// Watches end shortly after their calls.
void AwaitNoWatcherBut(LoneMember& member, uint64_t number) {
  while (Metric(member, "etcd_debugging_mvcc_watcher_total") != number) std::this_thread::yield();
}

}  // namespace

TEST_CASE("watches respond as in etcd") {
  const char* const endpoint = std::getenv("KVD_WATCH_ENDPOINT");
  if (endpoint != nullptr) {
    Run(std::getenv("KVD_WATCH_SCRIPT"),
        grpc::CreateChannel(endpoint, grpc::InsecureChannelCredentials()));
    return;
  }
  const std::vector<std::string> scripts = ListScripts("tests/unit/api/services/scripts");
  REQUIRE_FALSE(scripts.empty());
  for (const std::string& script : scripts) {
    LoneMember member;
    Run(script, member.channel());
  }
}

TEST_CASE("clients that do not read use little memory, do not affect others, and miss no events") {
  constexpr int kStreams = 20;
  constexpr int kPuts = 120;
  LoneMember member;
  const size_t before = AllocatedBytes();
  std::vector<std::unique_ptr<Stream>> streams;
  for (int i = 0; i < kStreams; ++i) {
    streams.push_back(std::make_unique<Stream>(member.channel()));
    REQUIRE(streams.back()->Ask("create_request { key: 'k' }").created());
  }
  Stream reading(member.channel());
  REQUIRE(reading.Ask("create_request { key: 'k' }").created());
  for (int i = 0; i < kPuts; ++i) {
    REQUIRE(member.Put("k", fmt::format("{}/{}", i, std::string(1'000'000, 'x'))).ok());
    const WatchResponse told = reading.Next();
    REQUIRE(told.events_size() == 1);
    CHECK(told.events(0).kv().mod_revision() == i + 2);
  }
  CHECK(Metric(member, "etcd_debugging_mvcc_slow_watcher_total") == kStreams);
  CHECK(Metric(member, "etcd_debugging_mvcc_watcher_total") == kStreams + 1);
  // Twenty copies of the 120 MB would be 2.4 GB. Each stream only holds a few messages on both
  // ends.
  CHECK(AllocatedBytes() < before + (size_t{800} << 20));

  // A client that reads again receives each event once.
  Revision next = 2;
  while (next < kPuts + 2) {
    const WatchResponse told = streams[0]->Next();
    for (const mvccpb::Event& event : told.events()) {
      CHECK(event.kv().mod_revision() == next++);
    }
  }
  for (const auto& stream : streams) {
    CHECK(stream->Cancel().error_code() == grpc::StatusCode::CANCELLED);
  }
  AwaitNoWatcherBut(member, 1);
}

TEST_CASE(
    "a large value with many watches reaches all of them and leaves memory for other requests") {
  // Less than two of these values for each watch.
  LoneMember member(Options{.http = {.memory_bytes_max = size_t{48} << 20}});
  std::vector<std::unique_ptr<Stream>> streams;
  for (int i = 0; i < 30; ++i) {
    streams.push_back(std::make_unique<Stream>(member.channel()));
    REQUIRE(streams.back()->Ask("create_request { key: 'big' }").created());
  }
  for (int i = 0; i < 3; ++i) {
    CHECK(member.Put("big", std::string(1'000'000, 'x')).error_message() == "");
  }
  for (int i = 0; i < 20; ++i) REQUIRE(member.Put("other", "value").ok());
  for (const auto& stream : streams) {
    for (int heard = 0; heard < 3;) {
      const WatchResponse told = stream->Next();
      for (const auto& event : told.events()) {
        CHECK(event.kv().version() == ++heard);
        CHECK(event.kv().value().size() == 1'000'000);
      }
    }
  }
}

TEST_CASE("the server reads no requests from a client that does not read events") {
  LoneMember member;
  Http2Client client(member.services().port());
  const std::string path = "/etcdserverpb.Watch/Watch";
  REQUIRE(client.Send(Headers(1, CallHeaders(path))));
  WatchRequest order;
  order.mutable_create_request()->set_key("k");
  const std::string create = Data(1, Framed(order.SerializeAsString()), /*end=*/false);
  REQUIRE(client.Send(create));
  AwaitNoWatcherBut(member, 1);

  // The client never opens its flow-control window, so these events fill its stream's queue.
  // Another client shows when the server has handled each of them.
  Stream other(member.channel());
  const std::string with_id = "create_request { key: 'k' watch_id: 7 }";
  REQUIRE(other.Ask(with_id).created());
  for (int i = 0; i < 4; ++i) {
    REQUIRE(member.Put("k", std::string(100'000, 'x')).ok());
    REQUIRE(other.Next().events_size() == 1);
  }

  // The server has begun one read before the queue was full. It must begin no other, although it
  // has time to refuse as many duplicates of the other client.
  constexpr uint64_t kRequests = 100;
  const auto watchers = [&] { return Metric(member, "etcd_debugging_mvcc_watcher_total"); };
  for (uint64_t i = 0; i < kRequests; ++i) REQUIRE(client.Send(create));
  while (watchers() < 3) std::this_thread::yield();
  for (uint64_t i = 0; i < kRequests; ++i) REQUIRE(other.Ask(with_id).canceled());
  CHECK(watchers() == 3);

  SECTION("it reads them when the client reads again") {
    const std::string sixteen_mib("\x01\0\0\0", 4);
    REQUIRE(client.Send(Frame(NGHTTP2_WINDOW_UPDATE, 0, 0, sixteen_mib) +
                        Frame(NGHTTP2_WINDOW_UPDATE, 0, 1, sixteen_mib)));
    while (watchers() < 2 + kRequests && !client.closed) client.ReadFrame(/*milliseconds=*/10);
    CHECK(watchers() == 2 + kRequests);
  }
  SECTION("a reset still ends the watches") {
    REQUIRE(client.Send(Reset(1)));
    AwaitNoWatcherBut(member, 1);
  }
}

TEST_CASE("an invalid request ends the stream and its watches") {
  LoneMember member;
  Http2Client client(member.services().port());
  REQUIRE(client.Send(Headers(1, CallHeaders("/etcdserverpb.Watch/Watch"))));
  WatchRequest order;
  order.mutable_create_request()->set_key("k");
  REQUIRE(client.Send(Data(1, Framed(order.SerializeAsString()) + Framed("\x0a\xff"), false)));
  CHECK(client.Await(1).Status().starts_with("13 "));
  AwaitNoWatcherBut(member, 0);
}

TEST_CASE("idle watches get progress notifications on request") {
  LoneMember member({.watch_progress_interval = absl::Milliseconds(20)});
  Stream stream(member.channel());
  // In the other order, a notification could come before the second response.
  REQUIRE(stream.Ask("create_request { key: 'k' watch_id: 5 }").created());
  REQUIRE(stream.Ask("create_request { key: 'k' progress_notify: true }").created());
  REQUIRE(member.Put("other", "v").ok());
  WatchResponse told;
  do {
    told = stream.Next();
    CHECK(told.watch_id() == 0);
    CHECK(told.events_size() == 0);
  } while (told.header().revision() < 2);
  CHECK(told.header().revision() == 2);
}

TEST_CASE("without a leader, streams with hasleader end and others stay") {
  LoneMember member({.election_timeout = absl::Milliseconds(100)}, Cluster::kWithAbsentVoter);
  Stream waits(member.channel());
  CHECK(waits.Ask("create_request { key: 'k' }").created());
  Stream leaves(member.channel(), /*requires_leader=*/true);
  CHECK(Show(leaves.Finish()) == Describe(ToStatus(Error::kNoLeader)));
  CHECK(waits.Ask("create_request { key: 'k' }").created());
}

TEST_CASE("a stream with hasleader can begin during an election") {
  LoneMember member({.election_timeout = absl::Hours(1)}, Cluster::kWithAbsentVoter);
  Stream stream(member.channel(), /*requires_leader=*/true);
  CHECK(stream.Ask("create_request { key: 'k' }").created());
}

TEST_CASE("the login for a stream with hasleader is admitted during an election") {
  // A login waits this long for a leader, and then uses the member's own state.
  LoneMember member({.election_timeout = absl::Seconds(10)}, Cluster::kWithAbsentVoter);
  grpc::ClientContext context;
  context.AddMetadata("hasleader", "true");
  AuthenticateResponse response;
  CHECK(Show(Auth::NewStub(member.channel())->Authenticate(&context, {}, &response)) ==
        Describe(ToStatus(Error::kAuthNotEnabled)));
}

TEST_CASE("a shutdown ends all watch streams") {
  LoneMember member;
  Stream stream(member.channel());
  REQUIRE(stream.Ask("create_request { key: 'k' }").created());
  member.services().Stop(absl::Seconds(10));
  CHECK_FALSE(stream.Finish().ok());
}

TEST_CASE("a member that is still joining ends a watch so that etcd's client resumes it") {
  LoneMember member({}, Cluster::kAsJoiningVoter);
  Stream stream(member.channel());
  CHECK(stream.Finish().error_code() == grpc::StatusCode::UNAVAILABLE);
}

TEST_CASE("a learner refuses watches") {
  LoneMember member({}, Cluster::kAsLearner);
  Stream stream(member.channel());
  CHECK(Show(stream.Finish()) == Describe(ToStatus(Error::kNotSupportedForLearner)));
}

}  // namespace kv::api
