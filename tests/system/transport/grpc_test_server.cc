// Serves grpc.testing.TestService, the service of gRPC's interoperability tests, with the HTTP
// server, the TLS code and the adapters of kvd's client port.
//
//   grpc_test_server [CERT_FILE KEY_FILE]
//
// It listens on 127.0.0.1, prints its port, and stops when its standard input is closed.
#include <csignal>
#include <cstddef>
#include <cstdint>
#include <iostream>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/strings/escaping.h"
#include "absl/time/time.h"
#include "base/runtime/thread_runtime.h"
#include "base/status.h"
#include "server/api/rpc/adapters.h"
#include "server/net/http/server.h"
#include "server/net/tls/credentials.h"
#include "tests/system/transport/test_service.pb.h"

namespace kv::interop {
namespace {

using api::Call;
using api::Done;
using api::Reader;
using api::Writer;

class NoMetrics final : public api::RpcMetrics {
 public:
  void Started() override {}
  void Handled(const absl::Status&, absl::Duration) override {}
  void Received(size_t) override {}
  void Sent(size_t) override {}
};

absl::Status StatusOf(const WantedStatus& wanted) {
  return {static_cast<absl::StatusCode>(wanted.code()), wanted.message()};
}

Response ResponseOfSize(int32_t bytes) {
  Response response;
  response.mutable_payload()->mutable_body()->resize(static_cast<size_t>(bytes));
  return response;
}

LoadReport ReportOf(const WantedLoad& wanted) {
  LoadReport report;
  report.set_cpu(wanted.cpu());
  report.set_memory(wanted.memory());
  *report.mutable_costs() = wanted.costs();
  *report.mutable_utilizations() = wanted.utilizations();
  return report;
}

// The client expects one key of its metadata back in the headers, and another in the trailers.
void EchoMetadata(api::CustomMetadata& metadata) {
  constexpr std::string_view kForHeaders = "x-grpc-test-echo-initial";
  constexpr std::string_view kForTrailers = "x-grpc-test-echo-trailing-bin";
  for (const auto& [key, value] : metadata.request) {
    if (key == kForHeaders) metadata.headers.emplace_back(kForHeaders, value);
    if (key == kForTrailers) metadata.trailers.emplace_back(kForTrailers, value);
  }
}

void Respond(const Call& call, const UnaryRequest& request, Done<Response> done) {
  EchoMetadata(*call.metadata);
  if (request.has_load()) {
    call.metadata->trailers.emplace_back(
        "endpoint-load-metrics-bin",
        absl::Base64Escape(ReportOf(request.load()).SerializeAsString()));
  }
  if (request.status().code() != 0) return std::move(done)(StatusOf(request.status()));
  Response response = ResponseOfSize(request.response_bytes());
  if (request.wants_server_id()) response.set_server_id("grpc_test_server");
  std::move(done)(std::move(response));
}

// Reads the rest of the stream, and responds with the total size of its payloads.
void SumPayloads(Reader<UploadRequest>* reader, Writer<UploadResponse>* writer, size_t total) {
  reader->Read([=](std::optional<UploadRequest> request) {
    if (request) return SumPayloads(reader, writer, total + request->payload().body().size());
    // In cancel_after_begin, the client cancels an empty stream and also closes it. The end of the
    // stream may arrive first, and a response would then race with the client's own cancellation.
    if (total == 0) return writer->OnCancel([writer] { writer->Finish(absl::CancelledError()); });
    UploadResponse response;
    response.set_total_bytes(static_cast<int32_t>(total));
    writer->Write(response, [writer](bool) { writer->Finish(absl::OkStatus()); });
  });
}

// Writes the wanted responses from the index `next` on, and then calls `then`. If the client
// leaves, it finishes the call instead.
void WriteResponses(Writer<Response>* writer, StreamRequest request, int next,
                    absl::AnyInvocable<void() &&> then) {
  if (next == request.responses_size()) return std::move(then)();
  Response response = ResponseOfSize(request.responses(next).bytes());
  writer->Write(std::move(response), [writer, request = std::move(request), next,
                                      then = std::move(then)](bool sent) mutable {
    if (!sent) return writer->Finish(absl::CancelledError());
    WriteResponses(writer, std::move(request), next + 1, std::move(then));
  });
}

class TestService {
 public:
  explicit TestService(Runtime* runtime) : runtime_(runtime), loop_(runtime->NewLoop("load")) {}

  api::RpcMethods Methods() {
    const std::string prefix = "/grpc.testing.TestService/";
    api::RpcMethods methods;
    methods[prefix + "EmptyCall"] = api::Unary<Empty, Empty>(
        runtime_, &metrics_,
        [](const Call&, const Empty&, Done<Empty> done) { std::move(done)(Empty()); });
    methods[prefix + "UnaryCall"] =
        api::Unary<UnaryRequest, Response>(runtime_, &metrics_, Respond);
    methods[prefix + "StreamingInputCall"] = api::BidiStream<UploadRequest, UploadResponse>(
        runtime_, &metrics_,
        [](const Call&, auto* reader, auto* writer) { SumPayloads(reader, writer, 0); });
    methods[prefix + "StreamingOutputCall"] = api::ServerStream<StreamRequest, Response>(
        runtime_, &metrics_, [](const Call&, StreamRequest request, auto* writer) {
          WriteResponses(writer, std::move(request), 0,
                         [writer] { writer->Finish(absl::OkStatus()); });
        });
    methods[prefix + "FullDuplexCall"] = api::BidiStream<StreamRequest, Response>(
        runtime_, &metrics_, [this](const Call& call, auto* reader, auto* writer) {
          EchoMetadata(*call.metadata);
          RespondToEach(reader, writer);
        });
    methods[prefix + "UnaryCall"].has_metadata = true;
    methods[prefix + "FullDuplexCall"].has_metadata = true;
    methods["/xds.service.orca.v3.OpenRcaService/StreamCoreMetrics"] =
        api::ServerStream<Empty, LoadReport>(
            runtime_, &metrics_,
            [this](const Call&, const Empty&, auto* writer) { KeepReportingLoad(writer); });
    return methods;
  }

 private:
  static constexpr absl::Duration kReportInterval = absl::Seconds(1);  // The client asks for this.

  void RespondToEach(Reader<StreamRequest>* reader, Writer<Response>* writer) {
    reader->Read([this, reader, writer](std::optional<StreamRequest> request) {
      if (!request) return writer->Finish(absl::OkStatus());
      if (request->status().code() != 0) return writer->Finish(StatusOf(request->status()));
      if (request->has_load()) {
        loop_->Post([this, load = ReportOf(request->load())] { load_ = load; });
      }
      WriteResponses(writer, *std::move(request), 0,
                     [this, reader, writer] { RespondToEach(reader, writer); });
    });
  }

  void KeepReportingLoad(Writer<LoadReport>* writer) {
    loop_->PostAfter(kReportInterval, [this, writer] {
      writer->Write(load_, [this, writer](bool sent) {
        if (!sent) return writer->Finish(absl::CancelledError());
        KeepReportingLoad(writer);
      });
    });
  }

  Runtime* const runtime_;
  NoMetrics metrics_;
  LoadReport load_;  // Only the tasks of `loop_` use it.
  const std::unique_ptr<Loop> loop_;
};

absl::Status Serve(const tls::Settings& settings) {
  ThreadRuntime runtime;
  tls::Credentials credentials({.port = "client", .settings = settings});
  api::HttpOptions options;
  options.listen_urls = {"http://127.0.0.1:0"};
  if (settings.has_certificate()) {
    RETURN_IF_ERROR(credentials.Load());
    options.listen_urls = {"https://127.0.0.1:0"};
    options.tls = &credentials;
  }
  TestService service(&runtime);
  api::HttpServer server;
  RETURN_IF_ERROR(server.Start(&runtime, options, service.Methods()));
  std::cout << "port " << server.port() << '\n' << std::flush;
  std::cin.ignore(std::numeric_limits<std::streamsize>::max());
  return absl::OkStatus();
}

}  // namespace
}  // namespace kv::interop

int main(int argc, char** argv) {
  if (argc != 1 && argc != 3) {
    std::cerr << "usage: grpc_test_server [CERT_FILE KEY_FILE]\n";
    return 2;
  }
  std::signal(SIGPIPE, SIG_IGN);
  kv::tls::Settings settings;
  if (argc == 3) settings = {.cert_file = argv[1], .key_file = argv[2]};
  const absl::Status status = kv::interop::Serve(settings);
  if (!status.ok()) std::cerr << status << '\n';
  return status.ok() ? 0 : 1;
}
