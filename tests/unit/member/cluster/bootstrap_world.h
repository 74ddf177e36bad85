// Several Bootstraps without a network: the test delivers, drops, repeats and reorders their
// requests and responses. It also has their disks and the marker. A crash may happen between any
// two effects of one Output. Every step checks the invariants of bootstrap.h and marker_protocol.h.
// broken() describes a violation.
//
// A process is identified by its key. Its name is the key up to a prime: a and a' are twins, two
// processes with the name a and a disk each. Messages to a reach the one that was started last.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "server/member/cluster/bootstrap.h"
#include "server/member/cluster/marker_protocol.h"

namespace kv::cluster {

class BootstrapWorld {
 public:
  using Names = std::vector<std::string>;

  struct Disk {
    Identity identity;
    std::string bytes;     // The encoded identity.
    std::string backup{};  // The restored data, if any.
  };
  // How a process is started.
  struct Flags {
    Names list;
    std::string token = "token";
    enum class Mode { kList, kJoin, kCounted };  // kCounted: the slots kvd-0, kvd-1, …
    Mode mode = Mode::kList;
    size_t max_initial_members = 3;
    bool marker = false;
    bool alone = false;
    bool ephemeral = false;  // The platform reports that the disks do not outlive their pods.
  };
  enum class PlatformCall { kNone, kReadMarker, kWriteMarker, kReadDesired, kReadNames };
  struct Packet {
    std::string from;
    std::string to;
    Bootstrap::Request request;  // The request, or the one that is answered.
    NodeStatus node_status;      // The status of the sender of a Hello.
    bool is_answer = false;
    bool is_failure = false;                           // The call has failed in the network.
    std::optional<absl::Status> verdict;               // The response to Prepare or Join.
    PlatformCall platform_call = PlatformCall::kNone;  // Set for a call to the platform.
    std::optional<BootstrapMarker> marker;             // The marker that is written or read.
    DesiredCount desired;                              // The count that was read.
    Names names;                                       // The names that were read.
    uint64_t cluster_id = 0;                           // The ids that a join has granted.
    MemberId member_id = 0;
    uint64_t life = 0;  // A response reaches only the process that has asked.
  };

  explicit BootstrapWorld(uint64_t seed) : random_(seed) {}

  void Start(const std::string& name, const Flags& flags);
  void Crash(const std::string& name);
  void Wipe(const std::string& name);  // A stopped process' disk is replaced by a blank one.
  // Like Wipe, but the new disk holds this backup.
  void Restore(const std::string& name, std::string backup);
  // As Wipe, but the old disk may be put back.
  void Keep(const std::string& name);
  void PutBack(const std::string& name);
  // An operator gives up the cluster.
  absl::Status Forget(const std::string& name, uint64_t cluster_id);
  // The process dies after this many more effects (a write, an answer, a request); its next Start
  // clears it.
  void CrashAfter(const std::string& name, int effects) { effects_left_[name] = effects; }
  void Cut(const std::string& one, const std::string& other);
  void Heal() { cuts_.clear(); }

  // These control the platform. A source that is down responds with an error.
  void SetDesired(DesiredCount desired) { desired_ = std::move(desired); }
  void SetMarker(std::optional<BootstrapMarker> marker);  // Without a value, the marker is down.
  void MarkerUp() { marker_down_ = false; }
  // The platform knows the name of every disk.
  void SetNames(bool up) { names_down_ = !up; }
  // Allows a second founding, which a single founder or a changing count can cause.
  void LetMarkerDecide() { marker_decides_ = true; }
  // Applies the invariant of bootstrap.h to single founders too.
  void LetNamesDecide() { names_decide_ = true; }
  const BootstrapMarker& marker() const { return marker_; }

  void Tick(const std::string& name);
  void Deliver(size_t packet);  // Takes it out of packets().
  void Drop(size_t packet);
  void Double(size_t packet);

  bool Runs(const std::string& name) const { return processes_.contains(name); }
  const std::vector<Packet>& packets() const { return packets_; }
  const std::map<std::string, Disk>& disks() const { return disks_; }
  const Bootstrap* process(const std::string& name) const;
  std::optional<std::string> halted(const std::string& name) const;
  std::string DescribePacket(const Packet& packet);
  // Names the clusters F1, F2 and so on, in the order of their appearance.
  std::string NameOf(uint64_t cluster_id);
  uint64_t IdOf(const std::string& name) const;  // Returns 0 for an unknown cluster name.
  // What happened since the last call, one line each.
  std::vector<std::string> TakeEvents();
  const std::string& broken() const { return broken_; }
  size_t clusters_with_members() const { return members_of_.size(); }
  // Clusters that could acknowledge a write.
  size_t clusters_that_served() const { return served_.size(); }
  bool Serves(const std::string& name) const;

 private:
  struct Process {
    Flags flags;
    std::unique_ptr<Bootstrap> bootstrap;
    std::unique_ptr<BootstrapMarkerProtocol> forming;  // Set for a member if there is a marker.
    uint64_t life = 0;
    absl::Status marker_error{};  // Halts a member.

    const absl::Status& halt_error() const {
      return marker_error.ok() ? bootstrap->halt_error() : marker_error;
    }
  };

  static std::string SlotOf(const std::string& key) { return key.substr(0, key.find('\'')); }
  Disk& DiskOf(const std::string& name);  // Makes a blank one if there is none.
  std::string KeyOf(const std::string& name) const;
  BootstrapOptions OptionsOf(const std::string& name, const Flags& flags) const;
  void AskPlatform(const std::string& name, PlatformCall platform_call,
                   std::optional<BootstrapMarker> marker);
  void AnswerPlatform(Packet packet);
  void TellPlatform(const Packet& packet);
  void TickForming(const std::string& name);
  void CarryForming(const std::string& name, BootstrapMarkerProtocol::Output output);
  void AnswerJoin(const Packet& packet);
  bool CanCommit(uint64_t cluster_id) const;
  void Fail(const Packet& packet);
  bool Effect(const std::string& name);
  void Carry(const std::string& name, Bootstrap::Output output, const Packet* asked);
  void Persist(const std::string& name, const Identity& identity);
  void CheckBackup(const Disk& disk, const Identity& after);
  void NoteHalt(const std::string& name);
  void CheckStep(const Identity& before, const Identity& after, bool discovers, bool uses_marker);
  static NodeStatus NodeStatusOf(const Process& process);

  raft::SplitMix64 random_;
  std::map<std::string, Disk> disks_;
  std::map<std::string, Disk> kept_;
  std::map<std::string, Process> processes_;
  std::map<std::string, std::string> halted_;
  std::map<std::string, int> effects_left_;
  std::set<std::pair<std::string, std::string>> cuts_;
  std::vector<Packet> packets_;
  std::vector<std::string> events_;
  std::vector<uint64_t> named_;
  uint64_t lives_ = 0;
  std::string broken_;

  // The history of all disks.
  std::map<uint64_t, std::set<std::string>> promised_by_;       // Cluster id → uuids.
  std::map<uint64_t, BootstrapRecord> members_of_;              // Cluster ids that gained a member.
  std::set<std::string> wiped_;                                 // The uuids of the emptied disks.
  std::map<uint64_t, std::map<std::string, MemberId>> joined_;  // Cluster id → uuids.
  std::set<uint64_t> served_;
  std::set<uint64_t> marked_;  // All clusters that the marker has named.
  bool marker_decides_ = false;
  bool names_decide_ = false;
  bool forgotten_ = false;  // A person, or a setting, gave a served cluster up.

  DesiredCount desired_{.kind = DesiredCount::Kind::kCount, .count = 3, .first = 0, .reason = {}};
  BootstrapMarker marker_{.phase = BootstrapMarker::Phase::kNone, .cluster_id = 0, .version = "0"};
  uint64_t marker_version_ = 0;
  bool marker_down_ = false;
  bool names_down_ = false;
};

}  // namespace kv::cluster
