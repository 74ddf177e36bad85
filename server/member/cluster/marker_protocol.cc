#include "server/member/cluster/marker_protocol.h"

#include <fmt/format.h>

#include <utility>

#include "base/status.h"

namespace kv::cluster {
namespace {

// Members of a formed cluster read the marker at startup, and then once in this many ticks.
constexpr uint64_t kFormedTicks = 60;

}  // namespace

BootstrapMarkerProtocol::Output BootstrapMarkerProtocol::Tick(bool leads) {
  leads_ = leads;
  const uint64_t tick = ticks_++;
  if (asking_ || (formed_ && tick % kFormedTicks != 0)) return {};
  asking_ = true;
  return {.read = true};
}

BootstrapMarkerProtocol::Output BootstrapMarkerProtocol::OnMarkerRead(
    const absl::StatusOr<BootstrapMarker>& marker) {
  asking_ = false;
  if (!marker.ok()) {
    reason_ = fmt::format("cannot read the bootstrap marker: {}", Message(marker.status()));
    return {};
  }
  const bool own =
      marker->phase != BootstrapMarker::Phase::kNone && marker->cluster_id == cluster_id_;
  if (own && marker->phase == BootstrapMarker::Phase::kFormed)
    return {.formed = !std::exchange(formed_, true)};
  if (IsSupersededIn(*marker)) return {.superseded_by = marker->cluster_id};
  const bool takes_over = supersedes_ != 0 && marker->phase == BootstrapMarker::Phase::kFormed &&
                          marker->cluster_id == supersedes_;
  if (marker->phase != BootstrapMarker::Phase::kNone && !own && !takes_over) {
    const std::string names = fmt::format(
        "the bootstrap marker names cluster {:x}, but this member belongs to cluster {:x}",
        marker->cluster_id, cluster_id_);
    if (formed_) {
      if (warned_of_ == marker->cluster_id) return {};
      warned_of_ = marker->cluster_id;
      return {.warning = names};
    }
    return {.halt = FailedPrecondition("{}, which never served clients: two clusters were "
                                       "bootstrapped. Next: empty this data directory and restart",
                                       names)};
  }
  // At this point the marker is empty, or names our cluster as still forming, or names the cluster
  // that ours replaces. In all three cases, the leader records our cluster as formed.
  reason_ = "the leader to commit an entry and write the bootstrap marker";
  if (!leads_) return {};
  asking_ = true;
  return {.write = marker->Naming(cluster_id_, BootstrapMarker::Phase::kFormed)};
}

// Whether the marker shows that another cluster has replaced this one, or has replaced the lost
// cluster that this one was meant to replace.
bool BootstrapMarkerProtocol::IsSupersededIn(const BootstrapMarker& marker) const {
  return marker.phase != BootstrapMarker::Phase::kNone && marker.cluster_id != cluster_id_ &&
         (marker.Supersedes(cluster_id_) || (supersedes_ != 0 && marker.Supersedes(supersedes_)));
}

BootstrapMarkerProtocol::Output BootstrapMarkerProtocol::OnMarkerWritten(
    const absl::Status& status) {
  asking_ = false;
  if (status.ok()) return {.formed = !std::exchange(formed_, true)};
  // The write may still have succeeded. The next read of the marker will tell.
  reason_ = fmt::format("cannot write the bootstrap marker: {}", Message(status));
  return {};
}

std::string BootstrapMarkerProtocol::Waits() const { return formed_ ? "" : reason_; }

}  // namespace kv::cluster
