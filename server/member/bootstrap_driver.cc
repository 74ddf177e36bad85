#include "server/member/bootstrap_driver.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <utility>

#include "base/failpoint.h"
#include "base/status.h"
#include "server/member/cluster/hello.h"

namespace kv {
namespace {

using cluster::State;

constexpr absl::Duration kCallTimeout = absl::Seconds(2);
// Longer than kCallTimeout, because the leader commits a membership change before it answers.
constexpr absl::Duration kJoinTimeout = absl::Seconds(5);
constexpr absl::Duration kReportInterval = absl::Seconds(10);

}  // namespace

BootstrapDriver::BootstrapDriver(NodeContext& context, DataDirectory& disk,
                                 cluster::BootstrapOptions options, Done done)
    : context_(context),
      disk_(disk),
      cluster_exists_(options.cluster_exists),
      bootstrap_(std::move(options), &disk.identity(), context.runtime.Random()),
      done_(std::move(done)) {
  handle_->Open(&context.actor.loop());
}

void BootstrapDriver::Close() {
  closed_ = true;
  handle_->Close();
}

void BootstrapDriver::Start() {
  if (bootstrap_.IsMember()) return Finish({});
  const MemberOptions& config = context_.config;
  std::vector<std::string> others;
  for (const cluster::ListedMember& peer : bootstrap_.peers()) others.push_back(peer.name);
  if (config.discovery) {
    context_.Info("not a member yet; looking for peers");
  } else if (cluster_exists_ && disk_.backup().empty()) {
    context_.Info(
        fmt::format("joining the existing cluster as an added member: peer-urls={} members={}",
                    fmt::join(disk_.peer_urls(), ","), fmt::join(others, ",")));
  } else if (!others.empty()) {
    context_.Info(
        fmt::format("no cluster yet; bootstrapping once all members in --initial-cluster respond: "
                    "others={} coordinator={}",
                    fmt::join(others, ","), config.initial_cluster.front().name));
  }
  Tick();
}

void BootstrapDriver::Tick() {
  if (!closed_) CarryOut(bootstrap_.Tick());
  if (closed_) return;
  Report();
  const absl::Duration jitter =
      absl::Milliseconds(static_cast<int64_t>(context_.runtime.Random() % 401));
  context_.actor.loop().PostAfter(absl::Milliseconds(800) + jitter, [this] { Tick(); });
}

void BootstrapDriver::CarryOut(Bootstrap::Output output, PeerCompletion caller) {
  if (closed_) return;
  if (output.persist) {
    output.halt = disk_.Write(*output.persist);
    if (!output.halt.ok()) return Finish(output);
  }
  const State reached = output.persist ? output.persist->state : State::kBlank;
  FAILPOINT("founding.promised", reached == State::kPromised);
  FAILPOINT("founding.member", reached == State::kMember);
  // This does nothing unless `output` is the result of a peer's Prepare request.
  caller.Answer(cluster::EncodeVerdict(output.verdict));
  if (!output.warning.empty()) context_.Warn(output.warning);
  ReadPlatform(output);
  for (const Bootstrap::Request& request : output.requests) Send(request);
  FAILPOINT("founding.promise_told", reached == State::kPromised);
  FAILPOINT("founding.member_told", reached == State::kMember);
  if (!output.halt.ok() || output.begin_anew || output.restore || bootstrap_.IsMember())
    Finish(output);
}

// Reports the final output. The driver is closed first, so that it can't write to the data
// directory again, which would be unsafe after a failed sync.
void BootstrapDriver::Finish(const Bootstrap::Output& last) {
  Close();
  done_(last);
}

// Requests to other processes.

void BootstrapDriver::Send(const Bootstrap::Request& request) {
  using Kind = Bootstrap::Request::Kind;
  const std::vector<std::string>& urls = bootstrap_.PeerUrls(request.to);
  // Stick to one of the peer's URLs until it fails. Rotating through them could keep the peer from
  // responding in two consecutive rounds, which bootstrapping requires.
  const size_t choice = url_choices_[request.to];
  // Sends the RPC, decodes the response, and passes it to `input`, a Bootstrap::On* function.
  const auto call = [&](const char* method, std::string body, auto decode, auto input) {
    const auto answered = [=, this, to = request.to](const absl::StatusOr<std::string>& answer) {
      if (answer.ok()) return CarryOut(input(decode(*answer)));
      if (url_choices_[to] == choice) ++url_choices_[to];
      // Report every RPC failure as UNAVAILABLE, because Bootstrap takes FAILED_PRECONDITION to
      // mean that the peer rejected the request.
      CarryOut(input(absl::UnavailableError(answer.status().message())));
    };
    const absl::Duration timeout = request.kind == Kind::kJoin ? kJoinTimeout : kCallTimeout;
    context_.network.Call(urls[choice % urls.size()], method, std::move(body), timeout,
                          OnLoop(handle_, answered));
  };
  switch (request.kind) {
    case Kind::kHello:
      return call(
          cluster::kHelloCall, cluster::EncodeHello(bootstrap_.node_status(), request.to),
          cluster::DecodeHelloResponse,
          std::bind_front(&Bootstrap::OnHelloResponse, &bootstrap_, request.to, request.round));
    case Kind::kPrepare:
      return call(
          cluster::kPrepareCall, cluster::EncodeRecordRequest(*request.record),
          cluster::DecodeVerdict,
          std::bind_front(&Bootstrap::OnPrepareResponse, &bootstrap_, request.to, *request.record));
    case Kind::kJoin:
      return call(cluster::kJoinCall, bootstrap_.MakeJoinRequest().SerializeAsString(),
                  cluster::DecodeJoinAnswer,
                  std::bind_front(&Bootstrap::OnJoinResponse, &bootstrap_, request.to));
  }
}

// Starts the platform (Kubernetes) operations that `output` asks for: writing or reading the
// bootstrap marker, and reading the pod names and the desired member count.
void BootstrapDriver::ReadPlatform(const Bootstrap::Output& output) {
  const MemberOptions& config = context_.config;
  if (output.write_marker) {
    config.marker->Write(*output.write_marker, [this, handle = handle_](absl::Status status) {
      FAILPOINT("founding.marked", status.ok());
      handle->Post([this, status = std::move(status)] {
        if (Forgotten forgotten = std::exchange(forget_done_, nullptr))
          std::move(forgotten)(status);
        CarryOut(bootstrap_.OnMarkerWritten(status));
      });
    });
  }
  // Builds a read callback that clears `*reading` and passes the result to `input`.
  const auto on_read = [this](bool* reading, auto input) {
    return OnLoop(handle_, [this, reading, input](const auto& result) {
      *reading = false;
      CarryOut(std::invoke(input, bootstrap_, result));
    });
  };
  if (output.read_marker && !reading_marker_) {
    reading_marker_ = true;
    config.marker->ReadForBootstrap(on_read(&reading_marker_, &Bootstrap::OnMarkerRead));
  }
  if (output.read_names && !reading_names_) {
    reading_names_ = true;
    cluster::ReadNames(config.names, on_read(&reading_names_, &Bootstrap::OnNames));
  }
  if (output.read_desired && config.desired == nullptr) {
    CarryOut(bootstrap_.OnDesiredCount({.reason = "no source for it is configured"}));
  } else if (output.read_desired && !reading_desired_) {
    reading_desired_ = true;
    config.desired->Read(on_read(&reading_desired_, &Bootstrap::OnDesiredCount));
  }
}

// Requests and status for operators.

void BootstrapDriver::Forget(uint64_t cluster_id, Forgotten done) {
  Bootstrap::Output output = bootstrap_.OnForgetRequest(cluster_id);
  if (!output.verdict.ok()) return std::move(done)(output.verdict);
  context_.Warn(
      fmt::format("abandoning lost cluster {:x} at an operator's request; empty members may now "
                  "bootstrap a new cluster",
                  cluster_id));
  forget_done_ = std::move(done);
  CarryOut(std::move(output));
}

void BootstrapDriver::Report() {
  const std::vector<std::string> missing = bootstrap_.Missing();
  const absl::Status& halt = bootstrap_.halt_error();
  context_.Report(halt.ok() ? disk_.identity().state : State::kHalted, missing);
  // Log a new halt or restore error at once, and anything else once per kReportInterval.
  const absl::Status contradiction = halt.ok() ? bootstrap_.CheckRestore() : halt;
  const bool is_new = !contradiction.ok() && contradiction != last_logged_error_;
  if (!is_new && context_.runtime.Uptime() - last_logged_at_ < kReportInterval) return;
  last_logged_at_ = context_.runtime.Uptime();
  last_logged_error_ = contradiction;
  if (missing.empty()) return;
  if (!halt.ok()) {
    context_.Warn(fmt::format("HALTED: {}", fmt::join(missing, "; ")));
  } else if (!contradiction.ok()) {
    context_.Warn(fmt::format("refusing to serve: {}", Message(contradiction)));
  } else {
    context_.Info(fmt::format("not a member yet; waiting for: {}", fmt::join(missing, "; ")));
  }
}

}  // namespace kv
