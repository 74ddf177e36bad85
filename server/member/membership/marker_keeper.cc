#include "server/member/membership/marker_keeper.h"

#include <fmt/format.h>

#include <utility>

#include "base/failpoint.h"

namespace kv {
namespace {

constexpr absl::Duration kFormedTickInterval = absl::Seconds(1);
constexpr absl::Duration kFormingTickInterval = absl::Milliseconds(200);

}  // namespace

void MarkerKeeper::Start(std::function<void(absl::Status)> on_formed,
                         std::function<void(uint64_t)> on_superseded) {
  on_formed_ = std::move(on_formed);
  on_superseded_ = std::move(on_superseded);
  if (context_.config.discovery && context_.config.marker != nullptr) {
    const cluster::Identity& identity = disk_.identity();
    protocol_.emplace(identity.cluster_id, identity.formed, identity.supersedes);
    // Use up the rate limit, so that waiting for the marker is logged only if it takes a while.
    wait_log_limit_.Allow(context_.runtime.Uptime());
    context_.StartNow(TickPeriodically());
  }
  if (formed()) on_formed_(absl::OkStatus());
}

// Doesn't wait for a round to end, because the protocol counts the ticks and must learn whether
// this member leads. The protocol itself allows only one request at a time.
Task<> MarkerKeeper::TickPeriodically() {
  while (true) {
    context_.StartNow(RunRound());
    const absl::Duration pause = formed() ? kFormedTickInterval : kFormingTickInterval;
    co_await context_.Sleep(pause);
  }
}

// Ticks the protocol, and then reads and writes the marker for as long as it asks for that.
Task<> MarkerKeeper::RunRound() {
  const raft::CoreStatus core = replica_.Status().core;
  Output output = protocol_->Tick(core.role == raft::Role::kLeader && core.established);
  while (context_.active() && Apply(output)) {
    ReportWaits();
    if (output.read) {
      const absl::StatusOr<cluster::BootstrapMarker> marker = co_await context_.ReadMarker();
      output = protocol_->OnMarkerRead(marker);
    } else if (output.write) {
      const absl::Status written = co_await context_.AwaitOnLoop<absl::Status>(
          [&](auto done) { context_.config.marker->Write(*output.write, std::move(done)); });
      FAILPOINT("forming.marked", written.ok());
      output = protocol_->OnMarkerWritten(written);
    } else {
      break;
    }
  }
  co_return absl::OkStatus();
}

// Carries out all of `output` except for its requests. Returns false if the member must stop.
bool MarkerKeeper::Apply(const Output& output) {
  if (!output.halt.ok()) {
    on_formed_(output.halt);
    return false;
  }
  if (output.superseded_by != 0) {
    on_superseded_(output.superseded_by);
    return false;
  }
  if (!output.warning.empty()) context_.Warn(output.warning);
  if (!output.formed) return true;
  cluster::Identity identity = disk_.identity();
  identity.formed = true;
  const absl::Status written = disk_.Write(std::move(identity));
  if (!written.ok()) {
    context_.Fail(written);
    return false;
  }
  FAILPOINT("forming.formed", true);
  on_formed_(written);
  return true;
}

void MarkerKeeper::ReportWaits() {
  if (formed()) return;
  context_.Report(cluster::State::kMember, {protocol_->Waits()});
  if (!wait_log_limit_.Allow(context_.runtime.Uptime())) return;
  context_.Info(fmt::format("not serving clients yet; waiting for: {}", protocol_->Waits()));
}

}  // namespace kv
