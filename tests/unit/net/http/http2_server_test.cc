// The HTTP/2 side of the HTTP server, over loopback, with well-behaved and malicious clients.
#include "server/net/http/server.h"

#include <fmt/format.h>
#include <google/protobuf/wrappers.pb.h>
#include <sys/resource.h>
#include <zlib.h>

#include <algorithm>
#include <atomic>
#include <catch2/catch_test_macros.hpp>
#include <chrono>
#include <cstdlib>
#include <future>
#include <memory>
#include <random>
#include <thread>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/thread_runtime.h"
#include "base/status.h"
#include "server/api/rpc/adapters.h"
#include "tests/support/allocated_bytes.h"
#include "tests/support/seed.h"
#include "tests/unit/net/http/http2_client.h"

namespace kv::api {
namespace {

using google::protobuf::StringValue;

class NoMetrics final : public RpcMetrics {
 public:
  void Started() override { ++started; }
  void Handled(const absl::Status&, absl::Duration) override { ++handled; }
  void Received(size_t) override {}
  void Sent(size_t) override {}
  std::atomic<int> started = 0;
  std::atomic<int> handled = 0;
};

StringValue Value(std::string text) {
  StringValue value;
  value.set_value(std::move(text));
  return value;
}
std::string Bytes(const std::string& text) { return Value(text).SerializeAsString(); }

std::string Gzip(std::string text) {
  std::string compressed(text.size() + 100, '\0');
  z_stream stream{};
  REQUIRE(deflateInit2(&stream, 9, Z_DEFLATED, 16 + MAX_WBITS, 8, Z_DEFAULT_STRATEGY) == Z_OK);
  stream.next_in = reinterpret_cast<Bytef*>(text.data());
  stream.avail_in = static_cast<uInt>(text.size());
  stream.next_out = reinterpret_cast<Bytef*>(compressed.data());
  stream.avail_out = static_cast<uInt>(compressed.size());
  REQUIRE(deflate(&stream, Z_FINISH) == Z_STREAM_END);
  compressed.resize(stream.total_out);
  deflateEnd(&stream);
  return compressed;
}
// The messages of a reply, decoded.
std::vector<std::string> Texts(const Reply& reply) {
  MessageDeframer cutter;
  std::vector<std::string> texts;
  if (!cutter.Add(reply.bytes, SIZE_MAX).ok()) return {"cannot be cut"};
  while (cutter.count() > 0) {
    StringValue value;
    if (!value.ParseFromString(cutter.Take())) return {"cannot be parsed"};
    texts.push_back(value.value());
  }
  return texts;
}

// Writes messages of 100 kB until the client is gone.
void Pour(Writer<StringValue>* writer, std::atomic<int>* poured) {
  ++*poured;
  writer->Write(Value(std::string(100'000, 'x')), [writer, poured](bool taken) {
    if (!taken) return writer->Finish(absl::CancelledError());
    Pour(writer, poured);
  });
}

void Echo(Reader<StringValue>* reader, Writer<StringValue>* writer) {
  reader->Read([reader, writer](std::optional<StringValue> message) {
    if (!message) return writer->Finish(absl::OkStatus());
    writer->Write(*std::move(message), [reader, writer](bool taken) {
      if (!taken) return writer->Finish(absl::CancelledError());
      Echo(reader, writer);
    });
  });
}

class Port {
 public:
  explicit Port(HttpOptions options = {}) {
    options.listen_urls = {"http://127.0.0.1:0"};
    RpcMethods methods;
    methods["/t/Echo"] = Unary<StringValue, StringValue>(
        &runtime, &metrics,
        [](const Call&, StringValue request, auto done) { std::move(done)(std::move(request)); });
    methods["/t/Call"] = Unary<StringValue, StringValue>(
        &runtime, &metrics, [](const Call& call, const StringValue&, auto done) {
          std::move(done)(Value(fmt::format("{} {} {} {}", absl::FormatDuration(call.timeout),
                                            call.token, call.require_leader, call.api_version_ok)));
        });
    methods["/t/Fail"] = Unary<StringValue, StringValue>(
        &runtime, &metrics, [](const Call&, const StringValue& request, auto done) {
          std::move(done)(absl::Status(absl::StatusCode::kNotFound, request.value()));
        });
    methods["/t/Metadata"] = Unary<StringValue, StringValue>(
        &runtime, &metrics, [](const Call& call, const StringValue& request, auto done) {
          for (const auto& [key, value] : call.metadata->request) {
            if (key == "first") call.metadata->headers.emplace_back("first", value);
            if (key == "last") call.metadata->trailers.emplace_back("last", value);
          }
          if (request.value() == "fail") return std::move(done)(absl::NotFoundError("failed"));
          std::move(done)(request);
        });
    methods["/t/Metadata"].has_metadata = true;
    methods["/t/Park"] = Unary<StringValue, StringValue>(
        &runtime, &metrics, [this](const Call& call, const StringValue&, auto done) {
          MutexLock lock(mutex);
          parked.push_back(std::move(done));
          client_waits.push_back(call.client_waits);
        });
    methods["/t/Pour"] = ServerStream<StringValue, StringValue>(
        &runtime, &metrics,
        [this](const Call&, const StringValue&, auto* writer) { Pour(writer, &poured); });
    methods["/t/Wait"] = ServerStream<StringValue, StringValue>(
        &runtime, &metrics, [this](const Call&, const StringValue&, auto* writer) {
          writer->OnCancel([this, writer] {
            ++gone;
            writer->Finish(absl::CancelledError());
          });
        });
    methods["/t/Chat"] = BidiStream<StringValue, StringValue>(
        &runtime, &metrics, [](const Call&, auto* reader, auto* writer) { Echo(reader, writer); });
    methods["/t/Deaf"] = BidiStream<StringValue, StringValue>(
        &runtime, &metrics, [this](const Call&, auto*, auto* writer) {
          writer->OnCancel([this, writer] {
            ++gone;
            writer->Finish(absl::CancelledError());
          });
        });
    const absl::Status started = server.Start(&runtime, options, std::move(methods));
    if (!started.ok()) FAIL(Describe(started));
  }
  ~Port() { AnswerParked(); }

  size_t ParkedCalls() {
    MutexLock lock(mutex);
    return parked.size();
  }
  void AwaitParked(size_t count) {
    while (ParkedCalls() < count) std::this_thread::yield();
  }
  // Whether the client of the parked call `number` still waits.
  bool ClientWaitsFor(size_t number) {
    MutexLock lock(mutex);
    return client_waits[number]();
  }
  void AnswerParked() {
    std::vector<Done<StringValue>> taken;
    {
      MutexLock lock(mutex);
      taken.swap(parked);
    }
    for (auto& done : taken) std::move(done)(Value("late"));
  }
  int port() const { return server.port(); }

  ThreadRuntime runtime;
  NoMetrics metrics;
  std::atomic<int> poured = 0;
  std::atomic<int> gone = 0;
  Mutex mutex;
  std::vector<Done<StringValue>> parked ABSL_GUARDED_BY(mutex);
  std::vector<ClientWaits> client_waits ABSL_GUARDED_BY(mutex);
  HttpServer server;
};

bool AnswersCalls(Port& port) {
  Http2Client client(port.port());
  client.Send(Unary(1, "/t/Echo", Bytes("x")));
  return Texts(client.Await(1)) == std::vector<std::string>{"x"};
}

}  // namespace

TEST_CASE("another loop runs a front loop inline only briefly, and the tasks stay in order") {
  constexpr int kTasks = 30;  // Of at least a millisecond each.
  ThreadRuntime runtime;
  std::promise<std::shared_ptr<RpcCall>> started;
  RpcMethods methods;
  methods["/t/Keep"].start = [&started](std::shared_ptr<RpcCall> kept, const std::string&) {
    started.set_value(std::move(kept));
  };
  HttpOptions options;
  options.listen_urls = {"http://127.0.0.1:0"};
  HttpServer server;
  const absl::Status listening = server.Start(&runtime, options, std::move(methods));
  REQUIRE(listening.ok());
  Http2Client client(server.port());
  client.Send(Unary(1, "/t/Keep", Bytes("x")));
  const std::shared_ptr<RpcCall> call = started.get_future().get();
  const std::unique_ptr<Loop> other = runtime.NewLoop("other", {.runs_inline = true});
  // The loop's own thread takes all tasks if it is awake, so this may need several attempts.
  for (int inline_runs = 0; inline_runs == 0;) {
    std::vector<int> order;
    std::promise<void> done;
    for (const int first : {0, kTasks / 2}) {
      other->Post([&, first] {
        for (int i = first; i < first + kTasks / 2; ++i) {
          call->Post([&, i, of_other = std::this_thread::get_id()] {
            std::this_thread::sleep_for(std::chrono::milliseconds(1));
            if (std::this_thread::get_id() == of_other) ++inline_runs;
            order.push_back(i);
            if (order.size() == kTasks) done.set_value();
          });
        }
      });
    }
    done.get_future().wait();
    CHECK(inline_runs <= 4);
    CHECK(std::ranges::is_sorted(order));
  }
  call->Send({.message = Bytes("y"), .ready = nullptr, .status = absl::OkStatus()});
  CHECK(client.Await(1).Status() == "0");
}

TEST_CASE("a call succeeds however its bytes are split") {
  Port port;
  const std::string call = Unary(1, "/t/Echo", Bytes(std::string(1000, 'y')));
  const auto good = [](const Reply& reply) {
    return Texts(reply) == std::vector<std::string>{std::string(1000, 'y')} &&
           reply.headers.at(":status") == "200" &&
           reply.headers.at("content-type") == "application/grpc" && reply.Status() == "0";
  };
  Http2Client whole(port.port());
  whole.Send(call);
  CHECK(good(whole.Await(1)));
  Http2Client bytewise(port.port(), /*greet=*/false);
  for (const char byte : Preface() + call) bytewise.Send({&byte, 1});
  CHECK(good(bytewise.Await(1)));
  // One byte per DATA frame, and END_STREAM in a frame of its own.
  Http2Client framewise(port.port());
  std::string frames = Headers(1, CallHeaders("/t/Echo"));
  for (const char byte : Framed(Bytes(std::string(1000, 'y'))))
    frames += Data(1, {&byte, 1}, false);
  framewise.Send(frames + Data(1, "", true));
  CHECK(good(framewise.Await(1)));
  CHECK(port.metrics.started == 3);
  CHECK(port.metrics.handled == 3);
}

TEST_CASE("an empty message, a large one, and many calls at once") {
  Port port({.loops = 3});
  Http2Client client(port.port());
  client.Send(Unary(1, "/t/Echo", ""));
  CHECK(Texts(client.Await(1)) == std::vector<std::string>{""});
  std::string calls;
  for (int32_t stream = 3; stream < 1003; stream += 2) {
    calls += Unary(stream, "/t/Echo", Bytes(std::to_string(stream)));
  }
  client.Send(calls);
  for (int32_t stream = 3; stream < 1003; stream += 2) {
    REQUIRE(Texts(client.Await(stream)) == std::vector<std::string>{std::to_string(stream)});
  }
  // Larger than the flow-control windows: both sides must send WINDOW_UPDATE.
  Http2Client wide(port.port());
  wide.Send(Frame(NGHTTP2_SETTINGS, 0, 0, std::string("\0\4\x7f\xff\xff\xff", 6)) +
            Frame(NGHTTP2_WINDOW_UPDATE, 0, 0, std::string("\x7f\0\0\0", 4)));
  const std::string large(1'500'000, 'z');
  const std::string call = Unary(1, "/t/Echo", Bytes(large));
  wide.Send(call.substr(0, 1'000'000));
  while (wide.window_given < 500'000) REQUIRE(wide.ReadFrame());
  wide.Send(call.substr(1'000'000));
  CHECK(Texts(wide.Await(1)) == std::vector<std::string>{large});
}

TEST_CASE("malformed requests get precise errors") {
  Port port({.message_bytes_max = 1000});
  Http2Client client(port.port());
  int32_t stream = -1;
  const auto ask = [&](const HeaderList& headers, std::string_view body) {
    stream += 2;
    client.Send(Headers(stream, headers) + Data(stream, body, true));
    return client.Await(stream);
  };
  const auto with = [](std::string name, std::string value) {
    HeaderList headers = CallHeaders("/t/Echo");
    headers.emplace_back(std::move(name), std::move(value));
    return headers;
  };
  const std::string good = Framed(Bytes("x"));
  CHECK(ask(CallHeaders("/t/Echo"), good).Status() == "0");
  CHECK(ask(CallHeaders("/t/None"), good).Status() == "12 unknown method /t/None");
  CHECK(ask(CallHeaders("/t/Echo"), "").Status() ==
        "12 expected exactly one request message, got none");
  CHECK(ask(CallHeaders("/t/Echo"), good + good).Status() ==
        "12 expected exactly one request message, got several");
  CHECK(ask(CallHeaders("/t/Echo"), good.substr(0, 6)).Status() ==
        "13 the request ended in the middle of a message");
  CHECK(ask(CallHeaders("/t/Echo"), good.substr(0, 3)).Status() ==
        "13 the request ended in the middle of a message");
  CHECK(ask(CallHeaders("/t/Echo"), Framed("x", /*compressed=*/true)).Status().starts_with("13 "));
  CHECK(ask(CallHeaders("/t/Echo"), Framed("\xff\xff")).Status().starts_with("13 "));
  CHECK(ask(CallHeaders("/t/Echo"), Framed(std::string(1001, 'x'))).Status() ==
        "8 grpc: received message larger than max (1001 vs. 1000)");
  const Reply encoded = ask(with("grpc-encoding", "deflate"), good);
  CHECK(encoded.Status().starts_with("12 "));
  CHECK(encoded.headers.at("grpc-accept-encoding") == "identity,gzip");
  CHECK(ask(with("grpc-encoding", "identity"), good).Status() == "0");
  CHECK(ask(with("x", std::string(10'000, 'x')), good).Status() == "0");
  // Clients refuse long headers, so the error repeats only the beginning.
  CHECK(ask(CallHeaders("/t/" + std::string(10'000, 'x')), good).Status() ==
        "12 unknown method /t/" + std::string(2030, 'x') + "...");
  CHECK(ask(CallHeaders("/t/Fail"), Framed(Bytes("50 % of \xc3\xa4\n"))).Status() ==
        "5 50 %25 of %C3%A4%0A");
  for (const char* type : {"text/html", "application/grpc-web", "application/grpc+json", ""}) {
    HeaderList headers = CallHeaders("/t/Echo");
    headers.back().second = type;
    CHECK(ask(headers, good).headers.at(":status") == "415");
  }
  for (const char* type : {"application/grpc+proto", "application/grpc;charset=utf-8"}) {
    HeaderList headers = CallHeaders("/t/Echo");
    headers.back().second = type;
    CHECK(ask(headers, good).Status() == "0");
  }
  HeaderList get = CallHeaders("/t/Echo");
  get.front().second = "GET";
  CHECK(ask(get, good).headers.at(":status") == "405");
  CHECK(ask(CallHeaders("/t/Echo"), good).Status() == "0");  // The connection still works.
}

TEST_CASE("messages may be compressed with gzip") {
  Port port({.message_bytes_max = 1000});
  Http2Client client(port.port());
  HeaderList headers = CallHeaders("/t/Echo");
  headers.emplace_back("grpc-encoding", "gzip");
  int32_t stream = -1;
  const auto ask = [&](const std::string& body) {
    stream += 2;
    client.Send(Headers(stream, headers) + Data(stream, body, true));
    return client.Await(stream);
  };
  const std::string text(900, 'x');
  CHECK(Texts(ask(Framed(Gzip(Bytes(text)), /*compressed=*/true))).at(0) == text);
  CHECK(Texts(ask(Framed(Bytes(text)))).at(0) == text);
  CHECK(ask(Framed(Gzip(Bytes(std::string(100'000, 'x'))), true)).Status() ==
        "8 grpc: received message after decompression larger than max 1000");
  CHECK(ask(Framed(Gzip(Bytes(text)).substr(0, 20), true)).Status().starts_with("13 "));
  CHECK(ask(Framed("no gzip data", true)).Status().starts_with("13 "));
}

TEST_CASE("a client may skip stream IDs, but using one of them later closes the connection") {
  Port port;
  Http2Client client(port.port());
  client.Send(Headers(1, CallHeaders("/t/Echo")));
  for (const int32_t stream : {7, 9}) {
    client.Send(Unary(stream, "/t/Echo", Bytes("x")));
    CHECK(client.Await(stream).Status() == "0");
  }
  client.Send(Data(1, Framed(Bytes("x")), true));
  CHECK(client.Await(1).Status() == "0");
  client.Send(Headers(3, CallHeaders("/t/Echo"), /*end=*/true));
  client.Drain();
  CHECK(client.goaway == uint32_t{NGHTTP2_PROTOCOL_ERROR});
}

TEST_CASE("any :authority is accepted") {
  Port port;
  Http2Client client(port.port());
  int32_t stream = -1;
  for (const char* authority : {"#initially=[127.0.0.1:2379]", "", "a/b", "a b", "user@host"}) {
    stream += 2;
    HeaderList headers = CallHeaders("/t/Echo");
    headers[3].second = authority;
    client.Send(Headers(stream, headers) + Data(stream, Framed(Bytes("x")), true));
    CHECK(client.Await(stream).Status() == "0");
  }
}

// Each byte stands for a header of 4 kB that was sent once.
TEST_CASE("headers are limited after decompression, too") {
  Port port;
  Http2Client client(port.port());
  const std::string name = "x";
  const std::string value(4000, 'x');
  // Literal with incremental indexing: name, then the value's length 4000 with a 7-bit prefix.
  const std::string indexed = "\x40\x01" + name + "\x7f\xa1\x1e" + value;
  const std::string first = Headers(1, CallHeaders("/t/Echo"));
  client.Send(Frame(NGHTTP2_HEADERS, NGHTTP2_FLAG_END_HEADERS, 1, first.substr(9) + indexed) +
              Data(1, Framed(Bytes("x")), true));
  CHECK(client.Await(1).Status() == "0");
  client.Send(Frame(NGHTTP2_HEADERS, NGHTTP2_FLAG_END_HEADERS, 3,
                    first.substr(9) + std::string(10'000, '\xbe')) +
              Data(3, Framed(Bytes("x")), true));
  CHECK(client.Await(3).Status() == "8 the headers of the request are larger than 65536 bytes");
  client.Send(Unary(5, "/t/Echo", Bytes("x")));
  CHECK(client.Await(5).Status() == "0");
}

TEST_CASE("the service receives metadata and deadline") {
  Port port;
  Http2Client client(port.port());
  int32_t stream = -1;
  const auto ask = [&](const HeaderList& more) {
    stream += 2;
    HeaderList headers = CallHeaders("/t/Call");
    headers.insert(headers.end(), more.begin(), more.end());
    client.Send(Headers(stream, headers) + Data(stream, Framed(""), true));
    const Reply& reply = client.Await(stream);
    return reply.Status() == "0" ? Texts(reply).at(0) : reply.Status();
  };
  CHECK(ask({}) == "inf  false true");
  CHECK(ask({{"hasleader", "true"}, {"token", "abc"}}) == "inf abc true true");
  CHECK(ask({{"authorization", "abc"}}) == "inf abc false true");
  CHECK(ask({{"authorization", "Bearer abc"}}) == "inf abc false true");
  CHECK(ask({{"authorization", "x"}, {"token", "abc"}}) == "inf abc false true");
  CHECK(ask({{"token", "abc"}, {"authorization", "x"}}) == "inf abc false true");
  CHECK(ask({{"hasleader", "yes"}, {"client-api-version", "\xff"}}) == "inf  false false");
  CHECK(ask({{"grpc-timeout", "2H"}}) == "2h  false true");
  CHECK(ask({{"grpc-timeout", "99999999S"}}) == "27777h46m39s  false true");
  CHECK(ask({{"grpc-timeout", "3M"}}) == "3m  false true");
  CHECK(ask({{"grpc-timeout", "100m"}}) == "100ms  false true");
  CHECK(ask({{"grpc-timeout", "5000000u"}}) == "5s  false true");
  CHECK(ask({{"grpc-timeout", "5n"}}) == "5ns  false true");
  for (const std::string bad : {"", "1", "S", "-1S", "1.5S", "123456789S", "1s", "1 S", "1SS"}) {
    CHECK(ask({{"grpc-timeout", bad}}) == "13 malformed grpc-timeout: " + bad);
  }
}

TEST_CASE("a service can send custom metadata in the headers and trailers, also with an error") {
  Port port;
  HeaderList headers = CallHeaders("/t/Metadata");
  headers.insert(headers.end(), {{"first", "a"}, {"last", "b"}});
  for (const std::string request : {"succeed", "fail"}) {
    Http2Client client(port.port());
    client.Send(Headers(1, headers) + Data(1, Framed(Bytes(request)), true));
    const Reply& reply = client.reply(1);
    while (reply.headers.empty()) REQUIRE(client.ReadFrame());
    CHECK(reply.headers.at("first") == "a");
    CHECK(!reply.headers.contains("last"));
    CHECK(client.Await(1).Status() == (request == "fail" ? "5 failed" : "0"));
    CHECK(reply.headers.at("last") == "b");
  }
}

TEST_CASE("a call ends at its deadline, whatever its service does") {
  Port port;
  Http2Client client(port.port());
  HeaderList headers = CallHeaders("/t/Park");
  headers.emplace_back("grpc-timeout", "50m");
  client.Send(Headers(1, headers) + Data(1, Framed(""), true));
  CHECK(client.Await(1).Status().starts_with("4 "));
  port.AnswerParked();  // This response is dropped.
  client.Send(Unary(3, "/t/Echo", ""));
  CHECK(client.Await(3).Status() == "0");
}

TEST_CASE("a service can see that its client no longer waits") {
  Port port;
  Http2Client client(port.port());
  HeaderList impatient = CallHeaders("/t/Park");
  impatient.emplace_back("grpc-timeout", "50m");
  client.Send(Unary(1, "/t/Park", "") + Headers(3, impatient) + Data(3, Framed(""), true) +
              Unary(5, "/t/Park", ""));
  CHECK(client.Await(3).Status().starts_with("4 "));
  port.AwaitParked(3);
  CHECK_FALSE(port.ClientWaitsFor(1));
  CHECK(port.ClientWaitsFor(0));
  client.Send(Reset(1));
  while (port.ClientWaitsFor(0)) std::this_thread::yield();
  CHECK(port.ClientWaitsFor(2));
  port.AnswerParked();
  CHECK(client.Await(5).Status() == "0");
}

TEST_CASE("an incomplete request times out; a running call and an unread response do not") {
  Port port({.idle_call_timeout = absl::Seconds(2)});
  Http2Client client(port.port());
  client.Send(Unary(1, "/t/Park", ""));
  // The response is larger than the client's window, which the client opens only at the end.
  const std::string request = Framed(Bytes(std::string(80'000, 'x')));
  client.Send(Headers(3, CallHeaders("/t/Echo")));
  for (size_t at = 0; at < request.size(); at += 16'384) {
    client.Send(Data(3, request.substr(at, 16'384), at + 16'384 >= request.size()));
  }
  while (client.reply(3).bytes.empty()) REQUIRE(client.ReadFrame());
  client.Send(Headers(5, CallHeaders("/t/Echo")) + Data(5, Framed("x").substr(0, 3), false));
  CHECK(client.Await(5).Status().starts_with("4 "));
  port.AnswerParked();
  for (const int32_t stream : {0, 3}) {
    client.Send(Frame(NGHTTP2_WINDOW_UPDATE, 0, stream, std::string("\0\x10\0\0", 4)));
  }
  CHECK(client.Await(1).Status() == "0");
  CHECK(client.Await(3).Status() == "0");
}

TEST_CASE("a request in very small pieces times out") {
  Port port({.idle_call_timeout = absl::Milliseconds(200)});
  Http2Client client(port.port());
  const std::string request = Framed(std::string(50'000, 'x'));
  client.Send(Headers(1, CallHeaders("/t/Echo")));
  for (size_t i = 0; !client.reply(1).ended; ++i) {
    REQUIRE(client.Send(Data(1, request.substr(i, 1), false)));
    client.ReadFrame(10);
  }
  CHECK(client.reply(1).Status().starts_with("4 "));
}

TEST_CASE("an unread message of a stream times out, an idle stream does not") {
  Port port({.unread_stream_timeout = absl::Milliseconds(200)});
  Http2Client client(port.port());
  client.Send(Unary(1, "/t/Wait", "") + Headers(3, CallHeaders("/t/Chat")));
  client.Send(Unary(5, "/t/Pour", ""));
  CHECK(client.Await(5).reset == NGHTTP2_INTERNAL_ERROR);  // etcd's clients resume after it.
  CHECK(port.gone == 0);
  CHECK_FALSE(client.reply(1).reset);
  CHECK_FALSE(client.reply(3).reset);
}

TEST_CASE("messages flow both ways, and a disconnect is reported") {
  Port port;
  Http2Client client(port.port());
  client.Send(Headers(1, CallHeaders("/t/Chat")));
  for (const char* text : {"a", "b"}) {
    client.Send(Data(1, Framed(Bytes(text)), false));
    while (Texts(client.reply(1)).empty() || Texts(client.reply(1)).back() != text) {
      REQUIRE(client.ReadFrame());
    }
  }
  client.Send(Data(1, Framed(Bytes("c")) + Framed(Bytes("d")), true));
  CHECK(Texts(client.Await(1)) == std::vector<std::string>{"a", "b", "c", "d"});
  CHECK(client.reply(1).Status() == "0");
  // An invalid message fails the call. The service only sees the end of the stream.
  client.Send(Headers(3, CallHeaders("/t/Chat")) + Data(3, Framed("\xff\xff"), false));
  CHECK(client.Await(3).Status().starts_with("13 "));
  client.Send(Headers(5, CallHeaders("/t/Chat")) + Data(5, Framed("x").substr(0, 5), true));
  CHECK(client.Await(5).Status() == "13 the request ended in the middle of a message");

  client.Send(Unary(7, "/t/Wait", "") + Headers(9, CallHeaders("/t/Deaf")));
  client.Send(Reset(7) + Reset(9));
  while (port.gone < 2) std::this_thread::yield();
  {
    Http2Client leaver(port.port());
    leaver.Send(Unary(1, "/t/Wait", "") + Headers(3, CallHeaders("/t/Deaf")) +
                Unary(5, "/t/Echo", ""));
    leaver.Await(5);
  }
  while (port.gone < 4) std::this_thread::yield();
}

TEST_CASE("flow control stops a client that sends faster than the service reads") {
  Port port;
  Http2Client client(port.port());
  client.Send(Headers(1, CallHeaders("/t/Deaf")));
  const std::string message = Framed(std::string(16379, 'x'));        // A frame.
  for (int i = 0; i < 64; ++i) client.Send(Data(1, message, false));  // The whole window.
  client.Send(Unary(3, "/t/Echo", Bytes("x")));                       // Other streams still work.
  CHECK(client.Await(3).Status() == "0");
  CHECK(client.window_given == 0);
  CHECK(client.Send(Data(1, message, false)));
  // More than the window is an error of the stream or of the connection.
  while (!client.reply(1).reset && !client.goaway && client.ReadFrame()) {
  }
  CHECK((client.reply(1).reset || client.goaway));
  CHECK(AnswersCalls(port));
}

TEST_CASE("a client that does not read holds one message and does not affect others") {
  Port port;
  Http2Client client(port.port());
  client.Send(Unary(1, "/t/Pour", ""));
  client.Send(Unary(3, "/t/Echo", Bytes("x")));
  // The connection shares one window of 64 kB, so this client's second call waits too.
  CHECK(AnswersCalls(port));
  while (port.poured < 1) std::this_thread::yield();
  for (int i = 0; i < 20; ++i) CHECK(AnswersCalls(port));
  CHECK(port.poured == 1);
  std::string windows;
  for (const int32_t stream : {0, 1}) {
    windows += Frame(NGHTTP2_WINDOW_UPDATE, 0, stream, std::string("\0\x10\0\0", 4));
  }
  client.Send(windows);
  CHECK(client.Await(3).Status() == "0");
  while (port.poured < 5) REQUIRE(client.ReadFrame());
}

TEST_CASE("a reset call counts as running until its service ends") {
  Port port({.concurrent_streams_max = 4});
  Http2Client client(port.port());
  for (int32_t stream = 1; stream < 9; stream += 2) {
    client.Send(Unary(stream, "/t/Park", ""));
  }
  port.AwaitParked(4);
  for (int32_t stream = 1; stream < 9; stream += 2) client.Send(Reset(stream));
  client.Send(Unary(9, "/t/Park", ""));
  CHECK(client.Await(9).reset == NGHTTP2_REFUSED_STREAM);
  CHECK(AnswersCalls(port));
  port.AnswerParked();
  // The loop may need a moment to see that the calls have ended.
  for (int32_t stream = 11; client.reply(stream - 2).Status() != "0"; stream += 2) {
    client.Send(Unary(stream, "/t/Echo", ""));
    client.Await(stream);
  }
  CHECK(AnswersCalls(port));
}

TEST_CASE("a client may cancel all its calls at once, or each stream after its first message") {
  constexpr int32_t kEnd = 2 * 3 * FloodGuard::kFrameBudget;
  Port port({.concurrent_streams_max = UINT32_MAX});
  Http2Client client(port.port());
  std::string calls;
  std::string resets;
  int32_t stream = 1;
  for (; stream < kEnd; stream += 2) {
    calls += Unary(stream, "/t/Park", "");
    resets += Reset(stream);
  }
  REQUIRE(client.Send(calls));
  for (; stream < 2 * kEnd; resets = Reset(stream), stream += 2) {
    client.Send(resets + Headers(stream, CallHeaders("/t/Chat")) + Data(stream, Framed(""), false));
    while (client.reply(stream).bytes.empty()) {
      REQUIRE(client.ReadFrame());
      REQUIRE_FALSE(client.reply(stream).reset);
    }
  }
  CHECK_FALSE(client.goaway);
}

TEST_CASE("a flood closes its own connection only") {
  Port port;
  const auto flood = [&](const std::string& bytes) {
    Http2Client client(port.port());
    for (int i = 0; i < 2000 && client.Send(bytes); ++i) {
      while (client.ReadFrame(0)) {
      }
    }
    client.Drain();
    CHECK(client.closed);
    return client.goaway.value_or(NGHTTP2_NO_ERROR);
  };
  std::string settings;
  std::string empty = Headers(1, CallHeaders("/t/Echo"));
  std::string unknown;
  for (int i = 0; i < 100; ++i) {
    settings += Frame(NGHTTP2_SETTINGS, 0, 0, "");
    empty += Frame(NGHTTP2_DATA, 0, 1, "");
    unknown += Frame(0xEE, 0, 0, "");
  }
  CHECK(flood(settings) == NGHTTP2_PROTOCOL_ERROR);
  CHECK(flood(unknown) == NGHTTP2_PROTOCOL_ERROR);
  CHECK(flood(empty) != NGHTTP2_NO_ERROR);
  {
    Http2Client client(port.port());
    int32_t stream = 1;
    for (int i = 0; i < 20'000; ++i, stream += 2) {
      if (!client.Send(Headers(stream, CallHeaders("/t/Pour")) + Reset(stream))) break;
    }
    client.Drain();
    CHECK(client.goaway == NGHTTP2_PROTOCOL_ERROR);
  }
  {
    // Each change of the initial window size changes the windows of all streams.
    Http2Client client(port.port());
    std::string streams;
    for (int32_t stream = 1; stream < 2000; stream += 2) streams += Unary(stream, "/t/Wait", "");
    client.Send(streams);
    for (int i = 0; i < 200; ++i) {
      const std::string size = {'\0', '\4', '\0', '\0', '\0', static_cast<char>(i % 2)};
      if (!client.Send(Frame(NGHTTP2_SETTINGS, 0, 0, size))) break;
    }
    client.Drain();
    CHECK(client.goaway == NGHTTP2_PROTOCOL_ERROR);
  }
  {
    Http2Client client(port.port());
    for (int i = 0; i < 4; ++i) client.Send(Frame(NGHTTP2_PING, 0, 0, "12345678"));
    client.Drain();
    CHECK(client.goaway == NGHTTP2_ENHANCE_YOUR_CALM);
    CHECK(client.goaway_text == "too_many_pings");
  }
  CHECK(AnswersCalls(port));
}

TEST_CASE("client pings are allowed at the configured rate, and server pings detect dead clients") {
  Port port({.keepalive_min_time = absl::ZeroDuration(),
             .keepalive_interval = absl::Seconds(2),
             .keepalive_timeout = absl::Seconds(1)});
  Http2Client client(port.port());
  for (int i = 0; i < 10; ++i)
    client.Send(Frame(NGHTTP2_PING, 0, 0, "12345678"));  // Without calls.
  client.Send(Unary(1, "/t/Wait", ""));
  for (int i = 0; i < 10; ++i) client.Send(Frame(NGHTTP2_PING, 0, 0, "12345678"));
  client.Drain();  // This client never answers pings.
  CHECK(client.pings == 1);
  CHECK_FALSE(client.goaway);
  CHECK(client.closed);
  while (port.gone < 1) std::this_thread::yield();
}

TEST_CASE("a connection without an HTTP/2 handshake times out") {
  Port port({.handshake_timeout = absl::Seconds(3)});
  Http2Client silent(port.port(), /*greet=*/false);
  Http2Client half(port.port(), /*greet=*/false);
  half.Send(Preface().substr(0, 24));
  Http2Client other(port.port(), /*greet=*/false);
  other.Send("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
  Http2Client greeted(port.port());
  silent.Drain();
  half.Drain();
  other.Drain();
  CHECK((silent.closed && half.closed && other.closed));
  greeted.Send(Unary(1, "/t/Echo", ""));
  CHECK(greeted.Await(1).Status() == "0");
}

TEST_CASE("memory for incomplete requests is limited") {
  Port port({.memory_bytes_max = 8 << 20});
  std::vector<std::unique_ptr<Http2Client>> clients;
  for (int i = 0; i < 20; ++i) {
    clients.push_back(std::make_unique<Http2Client>(port.port()));
    clients.back()->Send(Headers(1, CallHeaders("/t/Echo")) +
                         Data(1, Framed(std::string(1'000'000, 'x')).substr(0, 900'000), false));
  }
  const auto refused = [](const auto& client) {
    while (client->ReadFrame(0)) {
    }
    return client->reply(1).Status().starts_with("8 ");
  };
  while (std::count_if(clients.begin(), clients.end(), refused) < 11) std::this_thread::yield();
  clients.clear();
  while (!AnswersCalls(port)) std::this_thread::yield();
}

TEST_CASE("requests count until their service has responded") {
  Port port({.memory_bytes_max = 8 << 20});
  Http2Client client(port.port());
  for (int32_t stream = 1; stream < 40; stream += 2) {
    client.Send(Unary(stream, "/t/Park", Bytes(std::string(900'000, 'x'))));
  }
  // 8 MiB are enough for nine of them.
  const auto refused = [&client] {
    int count = 0;
    for (int32_t stream = 1; stream < 40; stream += 2) {
      if (client.reply(stream).ended) ++count;
    }
    return count;
  };
  while (refused() < 11) REQUIRE(client.ReadFrame());
  CHECK(AnswersCalls(port));
  port.AnswerParked();
}

TEST_CASE("clients give back all memory, however their calls end") {
  Port port({.memory_bytes_max = 8 << 20});
  const std::string text = Framed(Bytes(std::string(40'000, 'x')));
  for (int i = 0; i < 200; ++i) {
    Http2Client client(port.port());
    client.Send(Headers(1, CallHeaders("/t/Echo")) + Data(1, text, true));
    CHECK(client.Await(1).Status() == "0");
    client.Send(Unary(3, "/t/Pour", ""));
    client.Send(Headers(5, CallHeaders("/t/Echo")) + Data(5, text.substr(0, 30'000), false));
    client.Send(Headers(7, CallHeaders("/t/Chat")) + Data(7, text, false));
    client.Send(Headers(9, CallHeaders("/t/Park")) + Data(9, text, true) + Reset(9));
    client.Send(Headers(11, CallHeaders("/t/Fail")) + Data(11, text, true));
    CHECK(client.Await(11).Status().starts_with("5 "));
  }
  port.AwaitParked(200);
  port.AnswerParked();
  // Nearly everything is free again.
  Http2Client client(port.port());
  for (int32_t stream = 1; stream < 17; stream += 2) {
    client.Send(Unary(stream, "/t/Park", Bytes(std::string(900'000, 'x'))));
  }
  port.AwaitParked(8);
  port.AnswerParked();
  for (int32_t stream = 1; stream < 17; stream += 2) CHECK(client.Await(stream).Status() == "0");
}

TEST_CASE("unknown fields of large requests are dropped") {
  Port port;
  Http2Client client(port.port());
  std::string unknown;
  for (int i = 0; i < 5000; ++i) unknown += "\x78\x01";  // Field 15, a varint.
  client.Send(Unary(1, "/t/Echo", Bytes("x") + unknown));
  CHECK(client.Await(1).bytes == Framed(Bytes("x")));
}

TEST_CASE("when memory is used up, only the clients that hold the most lose") {
  Port port({.memory_bytes_max = 8 << 20});
  Http2Client honest(port.port());
  honest.Send(Unary(1, "/t/Wait", ""));
  int32_t stream = 1;
  std::vector<std::unique_ptr<Http2Client>> attackers;
  for (int i = 0; i < 30; ++i) {
    // 100 responses of 100 kB that are never read.
    attackers.push_back(std::make_unique<Http2Client>(port.port()));
    std::string calls;
    for (int32_t other = 1; other < 200; other += 2) calls += Unary(other, "/t/Pour", "");
    attackers.back()->Send(calls);
    stream += 2;
    honest.Send(Unary(stream, "/t/Echo", Bytes("x")));
    REQUIRE(honest.Await(stream).Status() == "0");
  }
  CHECK(port.gone == 0);
  // Each loses its connection, or single calls if the server had begun only a few of them.
  for (const auto& attacker : attackers) {
    const auto has_lost = [&attacker] {
      for (int32_t other = 1; other < 200; other += 2) {
        if (attacker->reply(other).reset || attacker->reply(other).ended) return true;
      }
      return attacker->closed;
    };
    while (!has_lost() && attacker->ReadFrame()) {
    }
    CHECK(has_lost());
  }
}

TEST_CASE("a stop lets running calls finish and accepts no new ones") {
  Port port;
  Http2Client client(port.port());
  Http2Client idle(port.port());
  client.Send(Unary(1, "/t/Park", ""));
  port.AwaitParked(1);
  std::thread stop([&] { port.server.Stop(absl::Seconds(60)); });
  // The first GOAWAY is only a notice. This client ignores the ping, so a timeout sends the second.
  for (int step = 0; step < 2; ++step) {
    client.goaway.reset();
    while (!client.goaway) REQUIRE(client.ReadFrame());
    CHECK(client.goaway == NGHTTP2_NO_ERROR);
  }
  client.Send(Unary(3, "/t/Park", ""));
  idle.Drain();
  CHECK(idle.closed);
  port.AnswerParked();
  CHECK(Texts(client.Await(1)) == std::vector<std::string>{"late"});
  client.Drain();
  stop.join();
  CHECK(client.closed);
  CHECK(client.reply(3).headers.empty());
  CHECK(port.ParkedCalls() == 0);
}

TEST_CASE("a stop closes connections after the grace period and waits for the services") {
  Port port({.loops = 2});
  Http2Client client(port.port());
  client.Send(Unary(1, "/t/Park", "") + Unary(3, "/t/Pour", "") + Unary(5, "/t/Wait", "") +
              Headers(7, CallHeaders("/t/Chat")));
  port.AwaitParked(1);
  std::atomic<bool> stopped = false;
  std::thread stop([&] {
    port.server.Stop(absl::Milliseconds(50));
    stopped = true;
  });
  client.Drain();
  CHECK(client.closed);
  CHECK_FALSE(stopped);
  port.AnswerParked();
  stop.join();
  CHECK(port.gone == 1);
}

TEST_CASE("a port in use is an error at start") {
  Port port;
  HttpServer second;
  const absl::Status status = second.Start(
      &port.runtime, {.listen_urls = {fmt::format("http://127.0.0.1:{}", port.port())}}, {});
  CHECK(Describe(status).find("choose another port") != std::string::npos);
}

TEST_CASE("2000 connections need little memory") {
  // Both ends of each connection are files of this process, and the usual soft limit is 1024.
  rlimit files{};
  REQUIRE(getrlimit(RLIMIT_NOFILE, &files) == 0);
  files.rlim_cur = files.rlim_max;
  REQUIRE(setrlimit(RLIMIT_NOFILE, &files) == 0);
  Port port({.loops = 2});
  const size_t before = AllocatedBytes();
  std::vector<std::unique_ptr<Http2Client>> clients;
  for (int i = 0; i < 2000; ++i) clients.push_back(std::make_unique<Http2Client>(port.port()));
  for (const auto& client : clients) client->Send(Unary(1, "/t/Echo", Bytes("x")));
  for (const auto& client : clients) REQUIRE(client->Await(1).Status() == "0");
  // Memory of both ends.
  CHECK(AllocatedBytes() < before + clients.size() * (64 << 10));
}

// The server must not crash, must serve other connections, and must free the memory.
TEST_CASE("mutated byte streams only affect their own connection") {
  const uint64_t seed = test::Seed();
  INFO("KVD_SEED=" << seed);
  std::mt19937_64 random(seed);
  const auto draw = [&](size_t below) { return static_cast<size_t>(random() % below); };
  Port port({.loops = 2, .message_bytes_max = 100'000, .memory_bytes_max = 16 << 20});
  const std::vector<std::string> parts = {
      Unary(1, "/t/Echo", Bytes("hello")),
      Unary(3, "/t/Pour", ""),
      Headers(5, CallHeaders("/t/Chat")),
      Data(5, Framed(Bytes("x")), false),
      Data(5, "", true),
      Reset(3),
      Unary(7, "/t/Wait", ""),
      Headers(9, CallHeaders("/t/Deaf")),
      Frame(NGHTTP2_PING, 0, 0, "12345678"),
      Frame(NGHTTP2_SETTINGS, 0, 0, std::string("\0\4\0\0\1\0", 6)),
      Frame(NGHTTP2_WINDOW_UPDATE, 0, 0, std::string("\0\1\0\0", 4)),
      Frame(NGHTTP2_GOAWAY, 0, 0, std::string(8, '\0')),
      Frame(NGHTTP2_PRIORITY, 0, 5, std::string(5, '\0')),
      Frame(NGHTTP2_CONTINUATION, 0, 5, "abc")};
  const size_t before = AllocatedBytes();
  for (int round = 0; round < 300; ++round) {
    std::string bytes = Preface();
    for (size_t i = draw(12) + 1; i > 0; --i) bytes += parts[draw(parts.size())];
    for (size_t i = draw(6); i > 0; --i) {
      const size_t at = draw(bytes.size());
      switch (draw(4)) {
        case 0:
          bytes[at] = static_cast<char>(random());
          break;
        case 1:
          bytes.insert(at, 1, static_cast<char>(random()));
          break;
        case 2:
          bytes.erase(at, draw(20));
          break;
        default:
          bytes.insert(at, bytes.substr(at, draw(100)));
      }
    }
    Http2Client client(port.port(), /*greet=*/false);
    for (std::string_view rest = bytes; !rest.empty();) {
      const size_t part = std::min(rest.size(), draw(200) + 1);
      if (!client.Send(rest.substr(0, part))) break;
      rest.remove_prefix(part);
    }
    if (draw(2) == 0) client.ReadFrame(5);
    if (round % 50 == 0) REQUIRE(AnswersCalls(port));
  }
  CHECK(AnswersCalls(port));
  CHECK(AllocatedBytes() < before + (size_t{16} << 20));
}

}  // namespace kv::api
