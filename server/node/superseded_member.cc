#include "server/node/superseded_member.h"

#include <fmt/format.h>

#include <functional>

#include "base/mark.h"
#include "base/status.h"
#include "server/cluster/fork.h"
#include "server/node/peer_watch.h"

namespace kv {
namespace {

constexpr absl::Duration kSuccessorPoll = absl::Seconds(2);
constexpr absl::Duration kResponseTime = absl::Seconds(1);

}  // namespace

void SupersededMember::Survey() {
  SurveyAll(context_, startup_.node_status(), {},
            std::bind_front(&SupersededMember::OnSurvey, this));
}

void SupersededMember::OnSurvey(const Seen& seen) {
  if (closed_) return;
  const uint64_t cluster_id = disk_.identity().cluster_id;
  const cluster::NodeStatus* successor = FindSuccessor(cluster_id, seen);
  if (successor != nullptr) {
    disk_.SetSupersededBy(successor->cluster_id());
    const cluster::Ancestor* own = cluster::FindAncestor(successor->ancestors(), cluster_id);
    if (!cluster::MayHaveWritesAfter(cluster::ToPosition(own->kept()), base_, entries_)) {
      MARK("recovery.successor_has_all");
      return context_.config.fatal(disk_.GiveUpForSuccessor());
    }
    MARK("recovery.fork");
  }
  startup_.Halt(fmt::format(
      "cluster {:x} was given up, and cluster {:x} replaces it. But {}. This member keeps its data "
      "and serves no clients. Next: run \"kvctl recover plan\", and choose one history",
      cluster_id, disk_.identity().superseded_by,
      successor != nullptr
          ? "the history has forked: this disk may have writes that the new cluster lacks"
          : "no member of the new cluster confirms that it has all writes of this disk"));
  if (successor != nullptr || context_.config.marker == nullptr) return SurveyLater();
  // No successor answers. Take its id from the marker, because a restore may have replaced it.
  context_.config.marker->Read(
      OnLoop(context_.handle, [this, cluster_id](const absl::StatusOr<cluster::Marker>& marker) {
        if (marker.ok() && marker->cluster_id != 0 && marker->Supersedes(cluster_id)) {
          disk_.SetSupersededBy(marker->cluster_id);
        }
        SurveyLater();
      }));
}

void SupersededMember::SurveyLater() {
  context_.loop->PostAfter(kSuccessorPoll, [this] { Survey(); });
}

absl::Status SupersededMember::Forget(uint64_t cluster_id) {
  if (cluster_id != disk_.identity().cluster_id) {
    return FailedPrecondition("this disk belongs to cluster {:x}, not {:x}",
                              disk_.identity().cluster_id, cluster_id);
  }
  if (std::exchange(closed_, true)) return absl::OkStatus();
  context_.loop->PostAfter(kResponseTime,
                           std::bind_front(context_.config.fatal, disk_.GiveUpForSuccessor()));
  return absl::OkStatus();
}

}  // namespace kv
