// MarkerKeeper does the I/O for server/member/cluster/marker_protocol.h: it reads and writes the
// bootstrap marker, and stores in the identity that the cluster has formed.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>

#include "absl/status/status.h"
#include "base/log_limit.h"
#include "server/member/cluster/marker_protocol.h"
#include "server/member/context.h"
#include "server/member/data_directory.h"

namespace kv {

class MarkerKeeper {
 public:
  MarkerKeeper(NodeContext& context, DataDirectory& disk, Replica& replica)
      : context_(context), disk_(disk), replica_(replica) {}

  // Membership::Start describes the callbacks.
  void Start(std::function<void(absl::Status)> on_formed,
             std::function<void(uint64_t)> on_superseded);

  // Whether the marker has confirmed this cluster, or there is no marker. Valid after Start.
  bool formed() const { return !protocol_ || protocol_->formed(); }

 private:
  using Output = cluster::BootstrapMarkerProtocol::Output;

  Task<> TickPeriodically();
  Task<> RunRound();
  bool Apply(const Output& output);
  void ReportWaits();

  NodeContext& context_;
  DataDirectory& disk_;
  Replica& replica_;
  std::optional<cluster::BootstrapMarkerProtocol> protocol_;  // Empty if there is no marker.
  std::function<void(absl::Status)> on_formed_;
  std::function<void(uint64_t)> on_superseded_;
  LogLimit wait_log_limit_;
};

}  // namespace kv
