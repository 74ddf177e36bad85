// A simulated StatefulSet controller. It keeps a number of pods running. Their members discover
// each other and manage their membership themselves.
//
// A pod has a name, a process and a disk. A process that ends is started again. A pod that is to
// restart, or that exceeds the count, gets SIGTERM and is killed after a grace period. A recreated
// pod gets the disk of its predecessor.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string_view>
#include <vector>

#include "tests/sim/cluster.h"

namespace kv::sim {

class Pods {
 public:
  // Starts `count` pods and sets the platform's count. `cluster` must have no hosts yet.
  Pods(Cluster* cluster, uint64_t count);
  ~Pods();
  Pods(const Pods&) = delete;
  Pods& operator=(const Pods&) = delete;

  void Scale(uint64_t count);  // Does not change the count that SimPlatform reports.
  void Restart(uint64_t slot);
  void Kill(uint64_t slot);
  void LosePower(uint64_t slot);
  void LoseVolume(uint64_t slot);
  // Simulates a machine that the controller cannot reach. A new pod of the same name starts on
  // another disk, and peers now reach that one. The old pod keeps running and sending for `lives`.
  void GiveUp(uint64_t slot, Time lives);
  // Stops both pods and restarts each with the volume of the other. Call it again to undo that.
  void SwapVolumes(uint64_t one, uint64_t other);
  // Replaces the disk by an older copy of it.
  void PutBack(uint64_t slot, std::unique_ptr<SimDisk> disk);
  void KeepDown(uint64_t slot, bool down) { pods_[slot].kept_down = down; }

  // Whether the members are exactly the pods of the wanted slots and all serve. At most
  // `max_voters` of them may vote; the default is what ClusterOptions::standbys implies.
  bool AreAsWanted(std::optional<uint64_t> max_voters = {});
  uint64_t count() const { return count_; }
  bool Exists(uint64_t slot) const;
  Host* HostOf(uint64_t slot) { return pods_.at(slot).host; }
  // The largest number of pods that were stopped at the same time, how often a pod got a permit to
  // stop, and how often one stopped without it after a timeout.
  size_t most_stopped() const { return most_stopped_; }
  size_t permits() const { return permits_; }
  size_t impatient() const { return impatient_; }

 private:
  struct Pod {
    Host* host = nullptr;  // Null: it has no disk yet.
    bool exists = false;
    bool ending = false;   // Got SIGTERM.
    bool stopped = false;  // Stopped after SIGTERM, and not serving again yet.
    bool kept_down = false;
    Time ending_since = 0;
  };

  void TickLater();
  void Tick(uint64_t slot, Pod& pod);
  void End(Pod& pod);
  void Hear(std::string_view line);
  void GiveDisk(uint64_t slot, Pod& pod);

  Cluster* const cluster_;
  std::map<uint64_t, Pod> pods_;
  uint64_t count_ = 0;
  size_t most_stopped_ = 0;
  size_t permits_ = 0;
  size_t impatient_ = 0;
  std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
};

}  // namespace kv::sim
