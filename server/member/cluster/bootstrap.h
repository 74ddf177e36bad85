// Bootstrap decides how a disk becomes a member: it founds a cluster, or it joins a running one.
//
// Pure: each input returns one Output, which BootstrapDriver carries out. It has no clock, disk,
// network or source of randomness (the seed is a parameter). It only reads the identity, so its
// owner must store Output::persist before the next input. Owned by the node's loop.
//
// The settings choose one of three ways:
//   found      --initial-cluster: all listed members found one cluster together. A blank disk that
//              meets a member of a running cluster stops with an error.
//   added      --initial-cluster with --initial-cluster-state=existing: the disk asks the listed
//              members to admit it as the member that `member add` created for its peer URLs.
//   discovery  --join, or a StatefulSet: see discovery_bootstrap.cc.
//
// Founding is a unanimous agreement in two phases. The first founder is the coordinator. It waits
// until every listed process has answered two rounds of Hello in a row: none is a member, all have
// the same configuration, all disks are different. Then it draws a record F of random ids and asks
// every founder to promise it (Prepare). A promise is durable before it is answered. After all
// promises the coordinator becomes a member of F and sends a Hello to the other founders. A
// founder becomes a member as soon as any Hello or response shows it a member of F.
//
// Invariant: at most one F ever gains a member, unless all its founders' disks are emptied. A
// member of F exists only after F's coordinator became one on its own disk, durably. So as long as
// that disk still says PROMISED, F has no member and the coordinator may propose another record,
// with a higher attempt. A founder that promised F therefore accepts another record only from the
// disk that proposed F.
//
// A disk may hold a restored backup. It takes part in the same agreement, with these rules:
// - All backups must be equal. Otherwise nothing is founded.
// - Every disk with the backup is a founder. Only such disks begin as voters, up to the maximum
//   number of founders, so no leader lacks the data. The other founders begin as learners. Those
//   without the backup get a snapshot from the leader.
// - A disk with a backup does not join a running cluster, because that would discard the backup.
//   The exception is a disk that --join does not list, if the cluster began with the same backup.
// - As long as such an unlisted disk sends Hellos, no cluster is created without its backup.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/member/cluster/identity.h"
#include "server/member/cluster/join.h"
#include "server/member/cluster/node_status.h"
#include "server/member/cluster/platform.h"
#include "server/raft/members.h"
#include "server/raft/random.h"

namespace kv::cluster {

// Settings of discovery: slots instead of a list of members. A slot is a name that one process at a
// time has, for example a pod of a StatefulSet.
struct Discovery {
  // The entries of --join, in their order. Only these processes can found a cluster. Empty in a
  // StatefulSet, where slot n is named `<slot_prefix>-<n>` and the platform provides the count.
  std::vector<ListedMember> slots;
  std::string slot_prefix;
  std::function<std::vector<std::string>(const std::string& name)> slot_urls;
  size_t max_initial_members = 3;  // How many slots bootstrap the cluster. The others join it.
  bool has_marker = false;
  // Lets a single slot found a cluster without a marker (--initial-cluster-state=new).
  bool may_bootstrap_alone = false;
  // Lets a new cluster replace a lost one without an operator, if Marker::ephemeral is set too.
  bool replaces_ephemeral = false;
  VoterLimit limit{};  // Sent with each request to join.

  bool counts_slots() const { return slots.empty(); }
  // Return one slot of a StatefulSet, or `count` slots that begin at number `first`.
  ListedMember Slot(const std::string& name) const;
  std::vector<ListedMember> Slots(uint64_t first, uint64_t count) const;
};

struct BootstrapOptions {
  std::string name;
  std::vector<ListedMember> list;  // --initial-cluster, sorted by name. Empty under discovery.
  std::optional<Discovery> discovery{};
  std::vector<std::string> peer_urls{};
  std::vector<std::string> client_urls;
  std::string token_hash;
  std::string config_hash;  // The result of HashConfiguration. Empty under discovery.
  std::string version;
  uint32_t max_cluster_version = 1;
  bool cluster_exists = false;  // --initial-cluster-state=existing
  std::string backup{};         // See Founder::backup. If it is set, `cluster_exists` is ignored.
  bool log_corrupt = false;     // The disk is stale, but may have writes that no other disk has.
  bool asks_backup = false;     // No empty cluster is founded before OnBackup allows it.
  bool automatic_restore = false;  // `backup` may be used only while OnBackup says to restore.
  bool needs_backup = false;       // --restore-from: no empty cluster is founded.
};

// What blank disks may do beside the continuous backup.
struct BackupVerdict {
  std::string wait{};    // Why they must not found an empty cluster. Empty if they may.
  uint64_t restore = 0;  // The cluster that the coordinator restores once all have answered, or 0.
};

// Returns the part of a process's status that follows from its settings and its identity.
NodeStatus StatusOf(const BootstrapOptions& options, const Identity& identity);
// Describes the process of `status` as a founder at `peer_urls`, without a member id.
InitialMember InitialMemberOf(const NodeStatus& status, const std::vector<std::string>& peer_urls);

class Bootstrap {
 public:
  // A request to another process. Its response is an input.
  struct Request {
    enum class Kind { kHello, kPrepare, kJoin };
    Kind kind = Kind::kHello;
    std::string to;                           // A name among peers().
    uint64_t round = 0;                       // The round of a Hello, for OnHelloResponse.
    std::optional<BootstrapRecord> record{};  // The record to prepare.
  };

  // The actions for the driver, in this order.
  struct Output {
    std::optional<Identity> persist;  // Must be durable before any action below.
    // The response to a Prepare or Forget request. A refusal is FAILED_PRECONDITION.
    absl::Status verdict;
    std::vector<Request> requests;
    std::string warning;                 // A line to log, unless it is empty.
    std::optional<Marker> write_marker;  // Answered by OnMarkerWritten.
    bool read_marker = false;            // Answered by OnMarkerRead.
    bool read_desired = false;           // Answered by OnDesiredCount.
    bool read_names = false;             // Answered by OnNames.
    // The disk of a former member must become blank. If this is set, no other field is.
    bool begin_anew = false;
    // This disk must get a backup and begin again: that of this cluster under --backup-url, or that
    // of --restore-from if the id is 0.
    std::optional<uint64_t> restore;
    // If this is an error, the process must exit with it. Always OK under discovery.
    absl::Status halt;
  };

  // `identity` must outlive it.
  Bootstrap(BootstrapOptions options, const Identity* identity, uint64_t seed);
  Bootstrap(const Bootstrap&) = delete;
  Bootstrap& operator=(const Bootstrap&) = delete;

  // Responses may arrive late, twice or never, but a response to kJoin arrives exactly once.
  Output Tick();  // Begins a round. Call it about once a second.
  Output OnHelloResponse(const std::string& name, uint64_t round,
                         const absl::StatusOr<NodeStatus>& response);
  Output OnPrepareResponse(const std::string& name, const BootstrapRecord& record,
                           const absl::Status& verdict);
  Output OnJoinResponse(const std::string& name, const absl::StatusOr<JoinAnswer>& response);
  Output OnHelloRequest(const NodeStatus& from);
  Output OnPrepareRequest(const BootstrapRecord& record);
  Output OnBackup(BackupVerdict verdict);
  // Handles `kvctl cluster forget`. If the verdict is OK, the output has a marker to write.
  Output OnForgetRequest(uint64_t cluster_id);
  // Only discovery uses these inputs. Each read or write of the marker gets exactly one result.
  Output OnDesiredCount(const DesiredCount& desired);
  Output OnNames(const absl::StatusOr<std::vector<std::string>>& names);
  Output OnMarkerRead(const absl::StatusOr<Marker>& marker);
  Output OnMarkerWritten(const absl::Status& status);

  // The response to Hello.
  NodeStatus node_status() const;
  const Identity& identity() const { return identity_; }
  // Whether this disk has founded or joined a cluster and has the member list to start Raft.
  bool IsMember() const;
  // The error that has halted this process, or OK.
  const absl::Status& halt_error() const { return halt_error_; }
  // Fails while a restored backup conflicts with another backup or with a running cluster.
  absl::Status CheckRestore() const;
  // The member list from the join response. Set only if the disk has joined since this start.
  const std::optional<raft::Members>& joined() const { return joined_; }
  JoinRequest MakeJoinRequest() const;
  // The other processes that may appear in Request::to.
  std::vector<ListedMember> peers() const;
  const std::vector<std::string>& PeerUrls(const std::string& name) const {
    return peers_.at(name).listed.peer_urls;
  }

  // The processes and facts that this disk waits for, each with the reason, for example
  // `m2 (http://10.0.0.2:2380): connection refused`.
  std::vector<std::string> Missing() const;

 private:
  struct Peer {
    ListedMember listed;
    bool required = false;  // The peer is listed or wanted, so founding needs its response.
    bool named = false;     // The platform knows the peer, so founding needs its response.
    std::map<uint64_t, NodeStatus> answers;  // The usable responses of recent rounds, by round.
    std::optional<NodeStatus> member;        // Set if the peer was a member in `member_round`.
    uint64_t member_round = 0;
    std::string reason = "no answer yet";  // Why the last response was unusable, if it was.
  };
  // The coordinator's record, and the founders that have promised it.
  struct Proposal {
    BootstrapRecord record;
    std::set<std::string> promised{};
  };
  // Reasons to wait that Missing() reports under discovery. Empty if they do not apply.
  struct Waits {
    std::string desired;
    std::string names;
    std::string marker;
    std::string alone;
    std::string finish_update;  // See DesiredCount.
  };

  // Called when this disk, which is no member yet, meets a member of a cluster.
  void OnMemberMet(const NodeStatus& member, Output& output);
  bool JoinsAsAdded() const;  // Whether this disk joins as a member that an operator has added.
  void AskToJoin(const std::vector<std::string>& names, Output& output);
  void SayHello(Output& output);
  // Whether this disk must not join the cluster of `member`, because it would lose its backup.
  bool KeepsBackupFrom(const NodeStatus& member) const;
  // Makes `candidates` the peers. A cluster is founded only if all of `required` respond. The first
  // `founders` entries of `required` become its members.
  void SetRequired(std::vector<ListedMember> required, size_t initial_members,
                   std::string config_hash, const std::vector<ListedMember>& candidates);
  bool IsRequired(std::string_view name) const;
  bool IsCoordinator() const {
    return !required_.empty() && required_.front().name == options_.name;
  }
  // Returns the founders if all required processes have sent usable responses in two consecutive
  // rounds, and their backups are equal.
  std::optional<InitialMembers> AnsweringInitialMembers() const;
  void ContinueBootstrap(Output& output);
  void BootstrapIfAllPromised(Output& output);
  void BecomeInitialMember(const BootstrapRecord& record, Output& output);
  absl::Status ContradictionWith(const NodeStatus& member) const;
  // The source of names and addresses, for error messages.
  std::string_view Source() const;
  // Fails if this disk cannot found a cluster with the peer.
  absl::Status CheckPeer(const Peer& peer, const NodeStatus& node_status) const;
  absl::Status CheckPeerConfig(const NodeStatus& node_status) const;
  // Fails if this disk must not promise `record`.
  absl::Status CheckRecord(const BootstrapRecord& record) const;
  bool HasExpectedInitialMembers(const BootstrapRecord& record) const;
  absl::Status BackupBesideCluster(const NodeStatus& member) const;
  // Maps each distinct backup on this disk and the required ones to the disks that hold it.
  std::map<std::string, std::vector<std::string>> RequiredBackups() const;
  absl::Status CheckNoUnlistedBackup() const;
  absl::Status CheckBackupsEqual() const;
  bool BeganWithOwnBackup(const NodeStatus& member) const;
  // Fails if an earlier promise binds this disk to another proposer.
  absl::Status CheckNotBound(std::string_view proposer_uuid) const;
  void ProposeIfAllAnswered(Output& output);
  BootstrapRecord MakeRecord(InitialMembers initial_members);
  void AskPromises(Output& output);
  std::vector<std::string> MissingForBootstrap() const;

  // Discovery (discovery_bootstrap.cc).
  void StartDiscovery();
  void TickDiscovery(Output& output);
  void SetSlots(std::vector<ListedMember> required, std::vector<ListedMember> candidates);
  void ReadPlatform(Output& output);
  bool IsNamed(std::string_view name) const;
  bool MustKnowNames() const;
  std::vector<const NodeStatus*> Members() const;  // The members that have answered lately.
  // Returns false if no member has answered. Otherwise asks one to admit this disk, or halts.
  bool JoinMembers(Output& output);
  absl::Status CheckMembersAgree(const std::vector<const NodeStatus*>& members) const;
  // Fails if this disk must not ask to join the cluster of `member` now.
  absl::Status CheckMayJoin(const NodeStatus& member) const;
  // Whether the coordinator may propose a record once all processes have answered.
  bool MayPropose(const InitialMembers& initial_members);
  bool HasMarker() const { return discovery_ && discovery_->has_marker; }
  bool MayReplaceMarked() const;  // Whether a new cluster may replace the one in the marker.
  bool MarkerAllowsBootstrap() const;
  // If so, the coordinator may ignore existing promises and propose a new record.
  bool IsMarkedAsFormed() const { return marker_ && marker_->phase == Marker::Phase::kFormed; }
  bool IsTotalLoss();
  void OnAllPromised(Output& output);
  absl::Status Forget(uint64_t cluster_id, Output& output);  // Sets `output.write_marker`.
  std::string WhyRemoved() const;
  std::string WhyStale() const;
  std::vector<std::string> MissingUnderDiscovery() const;

  const BootstrapOptions options_;
  const std::optional<Discovery>& discovery_ = options_.discovery;
  const Identity& identity_;
  uint64_t round_ = 0;
  // The listed members, or the wanted slots in their order. Empty while the count is unknown.
  std::vector<ListedMember> required_;
  size_t initial_members_ = 0;  // The number of founders at the front of `required_`.
  std::map<std::string, Peer, std::less<>> peers_;
  std::optional<Proposal> proposal_;  // Only the coordinator has a proposal.
  bool joining_ = false;              // A response to kJoin is outstanding.
  std::string join_wait_;             // Why no member has admitted this disk yet.
  BackupVerdict backup_{options_.asks_backup ? "an answer from the store of --backup-url" : ""};
  absl::Status halt_error_;
  bool lost_ = false;  // `halt_error_` says that all disks are lost. Reset if a member appears.
  raft::SplitMix64 random_;
  std::string config_hash_;
  uint64_t join_requests_ = 0;
  std::optional<raft::Members> joined_;
  // The last Hello from an unlisted process that holds a backup, and the round in which it came.
  std::optional<NodeStatus> unlisted_;
  uint64_t unlisted_round_ = 0;
  std::optional<std::vector<std::string>> names_;  // Set if the last read was usable.
  std::optional<Marker> marker_;                   // Set while its content is known.
  std::optional<Marker> writing_marker_;           // Set while a write is outstanding.
  Waits waits_;
};

}  // namespace kv::cluster
