// DiscoveryBootstrap decides what a blank disk does when nobody lists the members: it joins the
// cluster that it finds, or it founds one with the other blank disks.
//
// It asks the process of every wanted slot. If any is a member, that member is asked to admit this
// disk. If all are blank, the first few slots found a cluster by the protocol of bootstrap.h, and
// the others join it. A slot that does not answer is waited for. A contradiction never ends the
// process: it becomes HALTED, does nothing more, and says why.
//
// A marker (platform.h), if there is one, survives the loss of all disks. The coordinator sets
// it to "forming F" before it becomes a member of F. If it says "formed", no other cluster is
// founded beside the one that it names. Without a marker, or if the marker is to be ignored, the
// number of wanted slots could be too low to find every member. Then every process that has a name
// at the platform must answer too, wanted or not.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "server/cluster/bootstrap.h"

namespace kv::cluster {

class DiscoveryBootstrap : public Bootstrap {
 public:
  // `options.discovery` must be set.
  DiscoveryBootstrap(BootstrapOptions options, const Identity* identity, uint64_t seed);

  Output Tick() override;
  Output OnDesiredCount(const DesiredCount& desired) override;
  Output OnNames(const absl::StatusOr<std::vector<std::string>>& names) override;
  Output OnMarkerRead(const absl::StatusOr<Marker>& marker) override;
  Output OnMarkerWritten(const absl::Status& status) override;
  std::vector<std::string> Missing() const override;

 protected:
  void OnMemberMet(const NodeStatus& member, Output& output) override;
  absl::Status CheckMayPromise() const override;
  bool MayPropose(const Founders& founders) override;
  bool ArePromisesVoid() const override { return IsMarkedAsFormed(); }
  void OnAllPromised(Output& output) override;
  absl::Status Forget(uint64_t cluster_id, Output& output) override;

 private:
  // Reasons to wait that Missing() reports in addition to peers. Empty if they do not apply.
  struct Waits {
    std::string desired;
    std::string names;
    std::string marker;
    std::string alone;
    std::string finish_update;  // See DesiredCount.
  };

  void SetSlots(std::vector<ListedMember> required, std::vector<ListedMember> candidates);
  void ReadPlatform(Output& output);
  bool IsNamed(std::string_view name) const;
  bool MustKnowNames() const;

  // The members that have answered lately.
  std::vector<const NodeStatus*> Members() const;
  // Returns false if no member has answered. Otherwise asks one to admit this disk, or halts.
  bool JoinMembers(Output& output);
  absl::Status CheckMembersAgree(const std::vector<const NodeStatus*>& members) const;
  // Fails if this disk must not ask to join the cluster of `member` now.
  absl::Status CheckMayJoin(const NodeStatus& member) const;

  bool MayReplaceMarked() const;  // Whether a new cluster may replace the one in the marker.
  bool MarkerAllowsFounding() const;
  bool IsMarkedAsFormed() const;
  bool IsTotalLoss();
  std::string WhyRemoved() const;
  std::string WhyStale() const;

  const Discovery& discovery_;                     // Refers to `options_.discovery`.
  std::optional<std::vector<std::string>> names_;  // Set if the last read was usable.
  std::optional<Marker> marker_;                   // Set while its content is known.
  std::optional<Marker> writing_marker_;           // Set while a write is outstanding.
  Waits waits_;
};

}  // namespace kv::cluster
