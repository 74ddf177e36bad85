#include "server/node/bootstrap_driver.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <utility>

#include "base/failpoint.h"
#include "base/status.h"
#include "server/cluster/hello.h"

namespace kv::cluster {
namespace {

constexpr absl::Duration kCallTimeout = absl::Seconds(2);
// Longer than kCallTimeout, because the leader commits a membership change before it answers.
constexpr absl::Duration kJoinTimeout = absl::Seconds(5);
constexpr absl::Duration kReportInterval = absl::Seconds(10);

template <typename Decode>
auto DecodeAnswer(const absl::StatusOr<std::string>& answer, Decode decode)
    -> decltype(decode(*answer)) {
  // Map all call errors to UNAVAILABLE, because FAILED_PRECONDITION would mean a refusal.
  if (!answer.ok()) return absl::UnavailableError(answer.status().message());
  return decode(*answer);
}

}  // namespace

BootstrapDriver::BootstrapDriver(Parts parts, BootstrapOptions options, Identity identity)
    : parts_(std::move(parts)),
      options_(options),
      bootstrap_(
          Bootstrap::Make(std::move(options), std::move(identity), parts_.runtime->Random())),
      reported_(parts_.runtime->Uptime()),
      handle_(std::make_shared<LoopHandle>()) {
  handle_->Open(parts_.loop);
}

BootstrapDriver::~BootstrapDriver() { Close(); }

void BootstrapDriver::Close() {
  closed_ = true;
  handle_->Close();
}

void BootstrapDriver::Start(Done done) {
  done_ = std::move(done);
  Serve(kHelloCall, &BootstrapDriver::ServeHello);
  Serve(kPrepareCall, &BootstrapDriver::ServePrepare);
  Serve(kJoinCall, &BootstrapDriver::ServeJoin);  // A running member replaces this handler.
  if (bootstrap_->IsMember() && bootstrap_->halt_error().ok()) return Finish(absl::OkStatus());
  if (!bootstrap_->halt_error().ok()) return Tick();
  std::vector<std::string> others;
  for (const ListedMember& peer : peers()) others.push_back(peer.name);
  if (options_.discovery) {
    parts_.log("not a member yet; looking for the others");
  } else if (options_.cluster_exists && options_.backup.empty()) {
    parts_.log(fmt::format(
        "asking the cluster for the record that was added for this member: peer-urls={} members={}",
        fmt::join(options_.peer_urls, ","), fmt::join(others, ",")));
  } else if (!others.empty()) {
    parts_.log(fmt::format(
        "no cluster yet; founding one once all members of --initial-cluster answer: others={} "
        "coordinator={}",
        fmt::join(others, ","), options_.list.front().name));
  }
  Tick();
}

void BootstrapDriver::Tick() {
  if (!IsDone()) CarryOut(bootstrap_->Tick());
  ticking_ = !IsDone();
  if (!ticking_) return;
  Report();
  const absl::Duration jitter =
      absl::Milliseconds(static_cast<int64_t>(parts_.runtime->Random() % 401));
  parts_.loop->PostAfter(absl::Milliseconds(800) + jitter, [this] { Tick(); });
}

void BootstrapDriver::CarryOut(Bootstrap::Output output, PeerCompletion caller) {
  // A finished driver must not change the disk again, for example after a failed sync.
  const bool hands_over = output.begin_anew || output.restore != 0;
  if (closed_ || (finished_ && (output.persist || hands_over))) return;
  if (output.persist) {
    absl::Status written = parts_.persist(*output.persist);
    if (!written.ok()) return Finish(std::move(written));
  }
  const State reached = output.persist ? output.persist->state : State::kBlank;
  FAILPOINT("founding.promised", reached == State::kPromised);
  FAILPOINT("founding.member", reached == State::kMember);
  caller.Answer(EncodeVerdict(output.verdict));  // Only Prepare has a caller.
  if (!output.warning.empty()) parts_.warn(output.warning);
  ReadPlatform(output);
  for (const Bootstrap::Request& request : output.requests) Send(request);
  FAILPOINT("founding.promise_told", reached == State::kPromised);
  FAILPOINT("founding.member_told", reached == State::kMember);
  if (!output.halt.ok()) {
    Finish(output.halt);
  } else if (bootstrap_->IsMember() && bootstrap_->halt_error().ok()) {
    Finish(absl::OkStatus());
  }
  if (hands_over) {
    finished_ = true;
    output.begin_anew ? parts_.begin_anew() : parts_.restore(output.restore);
  }
}

void BootstrapDriver::Finish(absl::Status status) {
  if (finished_) return;
  finished_ = true;
  if (status.ok()) {
    parts_.log(fmt::format("member of the cluster: cluster={:x} member={:x} name={}",
                           identity().cluster_id, identity().member_id, identity().name));
  }
  std::move(done_)(std::move(status));
}

// Requests to other processes.

void BootstrapDriver::Send(const Bootstrap::Request& request) {
  using Kind = Bootstrap::Request::Kind;
  const std::vector<std::string>& urls = bootstrap_->FindPeer(request.to)->peer_urls;
  // Stay with a URL while it works: founding needs answers in two rounds in a row.
  const size_t choice = url_choices_[request.to];
  const auto call = [&](const char* method, std::string body, absl::Duration timeout, auto done) {
    const auto answered = [this, to = request.to, choice,
                           done](const absl::StatusOr<std::string>& answer) {
      if (!answer.ok() && url_choices_[to] == choice) ++url_choices_[to];
      done(answer);
    };
    parts_.network->Call(urls[choice % urls.size()], method, std::move(body), timeout,
                         OnLoop(handle_, answered));
  };
  switch (request.kind) {
    case Kind::kHello:
      return call(kHelloCall,
                  EncodeHello({.from = bootstrap_->node_status(), .to_name = request.to}),
                  kCallTimeout, [this, request](const absl::StatusOr<std::string>& answer) {
                    CarryOut(bootstrap_->OnHelloResponse(request.to, request.round,
                                                         DecodeAnswer(answer, DecodeHelloAnswer)));
                  });
    case Kind::kPrepare:
      return call(kPrepareCall, EncodeRecordRequest(*request.record), kCallTimeout,
                  [this, request](const absl::StatusOr<std::string>& answer) {
                    CarryOut(bootstrap_->OnPrepareResponse(request.to, *request.record,
                                                           DecodeAnswer(answer, DecodeVerdict)));
                  });
    case Kind::kJoin:
      return call(kJoinCall, Encode(bootstrap_->MakeJoinRequest()), kJoinTimeout,
                  [this, request](const absl::StatusOr<std::string>& answer) {
                    CarryOut(bootstrap_->OnJoinResponse(request.to,
                                                        DecodeAnswer(answer, DecodeJoinAnswer)));
                  });
  }
}

// Starts the marker write and the platform reads that `output` asks for. Each completes once.

void BootstrapDriver::ReadPlatform(const Bootstrap::Output& output) {
  if (output.write_marker) {
    parts_.marker->Write(*output.write_marker, [this, handle = handle_](absl::Status status) {
      FAILPOINT("founding.marked", status.ok());
      handle->Post([this, status = std::move(status)] {
        if (Forgotten forgotten = std::exchange(forgotten_, nullptr)) std::move(forgotten)(status);
        CarryOut(bootstrap_->OnMarkerWritten(status));
      });
    });
  }
  if (output.read_marker && !std::exchange(reading_marker_, true)) {
    parts_.marker->ReadForBootstrap(OnLoop(handle_, [this](const absl::StatusOr<Marker>& marker) {
      reading_marker_ = false;
      CarryOut(bootstrap_->OnMarkerRead(marker));
    }));
  }
  if (output.read_names && !std::exchange(reading_names_, true)) {
    ReadNames(parts_.names,
              OnLoop(handle_, [this](const absl::StatusOr<std::vector<std::string>>& names) {
                reading_names_ = false;
                CarryOut(bootstrap_->OnNames(names));
              }));
  }
  if (output.read_desired && !std::exchange(reading_desired_, true)) {
    const auto done = [this](const DesiredCount& desired) {
      reading_desired_ = false;
      CarryOut(bootstrap_->OnDesiredCount(desired));
    };
    if (parts_.desired != nullptr) {
      parts_.desired->Read(OnLoop(handle_, done));
    } else {
      done({.reason = "no source of the number of members is configured"});
    }
  }
}

// Requests from other processes and from operators.

void BootstrapDriver::Serve(const char* method,
                            void (BootstrapDriver::*serve)(const std::string&, PeerCompletion)) {
  parts_.network->Handle(
      method, ServeOnLoop(handle_, [this, serve](const std::string& request, absl::Duration,
                                                 PeerCompletion caller) {
        (this->*serve)(request, std::move(caller));
      }));
}

void BootstrapDriver::ServeHello(const std::string& request, PeerCompletion caller) {
  const absl::StatusOr<Hello> hello = DecodeHello(request);
  if (!hello.ok()) return caller.Answer(hello.status());
  if (hello->to_name != options_.name) {
    // The process has called itself, for example through NAT or an alias of its host.
    if (hello->from.name == options_.name && options_.discovery &&
        !options_.discovery->counts_slots()) {
      return caller.Answer(
          NotFound("the address belongs to \"{}\", which is the name of this process; if the entry "
                   "of --join means this machine, set --name={}",
                   options_.name, hello->to_name));
    }
    return caller.Answer(
        NotFound("the address belongs to \"{}\"; check {}", options_.name,
                 options_.discovery ? "the names of the others" : "--initial-cluster"));
  }
  CarryOut(bootstrap_->OnHelloRequest(hello->from));
  caller.Answer(EncodeHelloAnswer(node_status()));
}

void BootstrapDriver::ServePrepare(const std::string& request, PeerCompletion caller) {
  const absl::StatusOr<FoundingRecord> record = DecodeRecordRequest(request);
  if (!record.ok()) return caller.Answer(record.status());
  CarryOut(bootstrap_->OnPrepareRequest(*record), std::move(caller));
}

void BootstrapDriver::ServeJoin(const std::string& /*request*/, PeerCompletion caller) {
  caller.Answer(Encode(JoinAnswer{.reason = bootstrap_->WhyNotAdmit()}));
}

NodeStatus BootstrapDriver::node_status() const {
  NodeStatus node_status = bootstrap_->node_status();
  if (parts_.add_running_status) parts_.add_running_status(node_status);
  return node_status;
}

void BootstrapDriver::Forget(uint64_t cluster_id, Forgotten done) {
  Bootstrap::Output output = bootstrap_->OnForgetRequest(cluster_id);
  if (!output.verdict.ok()) return std::move(done)(output.verdict);
  parts_.warn(
      fmt::format("an operator gives up cluster {:x}, whose disks are all lost: blank "
                  "disks may found a new one",
                  cluster_id));
  forgotten_ = std::move(done);
  CarryOut(std::move(output));
}

void BootstrapDriver::Halt(std::string reason) {
  bootstrap_->Halt(absl::FailedPreconditionError(reason));
  if (finished_ && !ticking_) {
    Tick();
  } else {
    Report();
  }
}

// False while halted, even after Finish, so that Tick keeps reporting the reason.
bool BootstrapDriver::IsDone() const {
  return closed_ || (finished_ && bootstrap_->halt_error().ok());
}

void BootstrapDriver::Report() {
  const std::vector<std::string> missing = bootstrap_->Missing();
  const absl::Status& halt = bootstrap_->halt_error();
  if (parts_.report) parts_.report(halt.ok() ? identity().state : State::kHalted, missing);
  // Log a new halt or restore error at once, and anything else once per kReportInterval.
  const absl::Status contradiction = halt.ok() ? bootstrap_->CheckRestore() : halt;
  const bool is_new = !contradiction.ok() && contradiction != reported_contradiction_;
  if (!is_new && parts_.runtime->Uptime() - reported_ < kReportInterval) return;
  reported_ = parts_.runtime->Uptime();
  reported_contradiction_ = contradiction;
  if (missing.empty()) return;
  if (!halt.ok()) {
    parts_.warn(fmt::format("HALTED: {}", fmt::join(missing, "; ")));
  } else if (!contradiction.ok()) {
    parts_.warn(fmt::format("refusing to serve: {}", Message(contradiction)));
  } else {
    parts_.log(fmt::format("not a member yet; waiting for: {}", fmt::join(missing, "; ")));
  }
}

}  // namespace kv::cluster
