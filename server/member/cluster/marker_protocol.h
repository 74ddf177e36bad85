// BootstrapMarkerProtocol keeps a new member from serving clients until the bootstrap marker
// (platform.h) says that its cluster has formed. The leader records that after its first commit.
//
// If two clusters are accidentally bootstrapped with the same marker, only one can ever acknowledge
// writes, because only one compare-and-swap from "forming" succeeds. The members of the other see a
// foreign cluster ID in the marker and halt. Once its cluster has formed, a member no longer
// depends on the marker, and the leader recreates it if it is deleted.
//
// A cluster that replaces a lost one (force.h) takes over its marker. Members of the lost cluster
// that come back read it and stop, even if they have a leader.
//
// A pure state machine, owned by the node's loop: each input returns one Output.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "server/member/cluster/platform.h"

namespace kv::cluster {

class BootstrapMarkerProtocol {
 public:
  struct Output {
    // Requests to read or write the marker. Pass the result to OnMarkerRead or OnMarkerWritten.
    bool read = false;
    std::optional<BootstrapMarker> write{};
    // Set once, when the marker confirms the cluster. Store Identity::formed before serving.
    bool formed = false;
    std::string warning{};  // A line to log, unless it is empty.
    absl::Status halt{};    // If this is an error, the member must stop.
    // If this is not 0, that cluster has replaced the member's cluster, and the member must stop.
    uint64_t superseded_by = 0;
  };

  // The arguments are the fields of the member's Identity.
  BootstrapMarkerProtocol(uint64_t cluster_id, bool formed, uint64_t supersedes = 0)
      : cluster_id_(cluster_id), supersedes_(supersedes), formed_(formed) {}

  // Call it periodically. `leads` is true on a leader that has committed an entry of its term.
  Output Tick(bool leads);
  Output OnMarkerRead(const absl::StatusOr<BootstrapMarker>& marker);
  Output OnMarkerWritten(const absl::Status& status);

  bool formed() const { return formed_; }
  // Describes what the member waits for. Empty once the cluster is formed.
  std::string Waits() const;

 private:
  bool IsSupersededIn(const BootstrapMarker& marker) const;

  const uint64_t cluster_id_;
  const uint64_t supersedes_;
  bool formed_ = false;
  bool leads_ = false;
  bool asking_ = false;  // A read or a write is outstanding.
  uint64_t ticks_ = 0;
  uint64_t warned_of_ = 0;  // The foreign cluster id last logged, to avoid repeated warnings.
  std::string reason_ = "the bootstrap marker has not been read yet";
};

}  // namespace kv::cluster
