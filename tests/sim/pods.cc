#include "tests/sim/pods.h"

#include <fmt/format.h>

#include <algorithm>
#include <string>
#include <utility>

namespace kv::sim {
namespace {

constexpr Time kTick = kSecond;
constexpr Time kPodGracePeriod = 180 * kSecond;

}  // namespace

Pods::Pods(Cluster* cluster, uint64_t count) : cluster_(cluster) {
  cluster_->platform().SetCount(count);
  cluster_->platform().pod_names = [this, alive = alive_] {
    std::vector<std::string> names;
    if (!*alive) return names;
    for (const auto& [slot, pod] : pods_) {
      if (pod.exists) names.push_back(fmt::format("kvd-{}", slot));
    }
    return names;
  };
  Scale(count);
  for (auto& [slot, pod] : pods_) Tick(slot, pod);
  TickLater();
}

Pods::~Pods() { *alive_ = false; }

void Pods::TickLater() {
  cluster_->scheduler().After(kTick, [this, alive = alive_] {
    if (!*alive) return;
    size_t stopped = 0;
    for (auto& [slot, pod] : pods_) {
      Tick(slot, pod);
      if (pod.stopped) ++stopped;
    }
    most_stopped_ = std::max(most_stopped_, stopped);
    TickLater();
  });
}

void Pods::Scale(uint64_t count) {
  count_ = count;
  for (uint64_t slot = 0; slot < count; ++slot) pods_.try_emplace(slot);
}

bool Pods::Exists(uint64_t slot) const {
  const auto at = pods_.find(slot);
  return at != pods_.end() && at->second.exists;
}

void Pods::GiveDisk(uint64_t slot, Pod& pod) {
  Host& host = cluster_->AddHost();
  host.name = fmt::format("kvd-{}", slot);
  host.url = fmt::format("http://{}:2380", host.name);
  host.id = 0;
  pod.host = &host;
}

void Pods::Tick(uint64_t slot, Pod& pod) {
  if (pod.exists && pod.ending) {
    if (!pod.host->up()) {
      pod.exists = pod.ending = false;
      pod.stopped = slot < count_;
    } else if (cluster_->scheduler().now() - pod.ending_since > kPodGracePeriod) {
      cluster_->Crash(*pod.host);
    }
    return;
  }
  if (slot >= count_) {
    pod.stopped = false;
    if (pod.exists) End(pod);
    return;
  }
  if (pod.kept_down) return;
  pod.exists = true;
  if (pod.host == nullptr) GiveDisk(slot, pod);
  if (!pod.host->up()) cluster_->Start(*pod.host);
  if (pod.host->serving()) pod.stopped = false;
}

void Pods::End(Pod& pod) {
  pod.ending = true;
  pod.ending_since = cluster_->scheduler().now();
  if (!pod.host->up()) return;
  cluster_->Terminate(*pod.host, [this, alive = alive_](std::string_view line) {
    if (*alive) Hear(line);
  });
}

// Counts permits and timeouts by the lines that a stopping process logs.
void Pods::Hear(std::string_view line) {
  const auto says = [line](std::string_view part) { return line.find(part) != line.npos; };
  if (says("restart lock acquired")) ++permits_;
  if (says("restart lock not acquired within") || says("the leader will remove it later"))
    ++impatient_;
}

void Pods::Restart(uint64_t slot) {
  Pod& pod = pods_.at(slot);
  if (pod.exists && !pod.ending) End(pod);
}

void Pods::Kill(uint64_t slot) {
  Pod& pod = pods_.at(slot);
  if (pod.host != nullptr && pod.host->up()) cluster_->Crash(*pod.host);
}

void Pods::LosePower(uint64_t slot) {
  Pod& pod = pods_.at(slot);
  if (pod.host != nullptr) cluster_->LosePower(*pod.host);
}

void Pods::LoseVolume(uint64_t slot) {
  Pod& pod = pods_.at(slot);
  if (pod.host == nullptr) return;
  if (cluster_->tracing()) cluster_->Note(pod.host, "loses its volume");
  cluster_->LosePower(*pod.host);
  pod.host->retired = true;
  pod.host = nullptr;
  pod.exists = pod.ending = pod.stopped = false;
}

void Pods::GiveUp(uint64_t slot, Time lives) {
  Pod& pod = pods_.at(slot);
  Host* const old = std::exchange(pod.host, nullptr);
  if (old == nullptr) return;
  if (cluster_->tracing()) cluster_->Note(old, "is abandoned but keeps running");
  old->retired = true;
  pod.exists = pod.ending = pod.stopped = false;
  cluster_->scheduler().After(lives, [this, alive = alive_, old] {
    if (*alive && old->up()) cluster_->Crash(*old);
  });
}

void Pods::SwapVolumes(uint64_t one, uint64_t other) {
  for (const uint64_t slot : {one, other}) LosePower(slot);
  Host* const first = pods_.at(one).host;
  Host* const second = pods_.at(other).host;
  if (first == nullptr || second == nullptr || first == second) return;
  if (cluster_->tracing()) cluster_->Note(first, "has its volume swapped with " + second->name);
  std::swap(first->disk, second->disk);
  std::swap(first->id, second->id);
}

void Pods::PutBack(uint64_t slot, std::unique_ptr<SimDisk> disk) {
  Pod& pod = pods_.at(slot);
  if (pod.host->up()) cluster_->LosePower(*pod.host);
  cluster_->PutBack(*pod.host, std::move(disk));
}

bool Pods::AreAsWanted(std::optional<uint64_t> max_voters) {
  Host* leader = cluster_->Leader();
  if (leader == nullptr) return false;
  const raft::Members& members = leader->core().members();
  const uint64_t voters =
      std::min(count_, max_voters.value_or(cluster_->options().standbys ? 3 : count_));
  if (members.IsJoint() || members.All().size() != count_ || members.voters.size() != voters) {
    return false;
  }
  for (uint64_t slot = 0; slot < count_; ++slot) {
    const Pod& pod = pods_.at(slot);
    if (!pod.exists || pod.ending || !pod.host->serving()) return false;
    if (!members.IsVoter(pod.host->id) && !IsStandby(members, pod.host->id)) return false;
    const raft::CoreStatus& core = pod.host->core().status();
    if (core.members != members || !core.members_committed) return false;
  }
  return true;
}

}  // namespace kv::sim
