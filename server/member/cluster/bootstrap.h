// Bootstrap decides how a process becomes a member: by creating a cluster or by joining one.
//
// It is a pure state machine, owned by the node's loop: each input returns an Output for
// BootstrapDriver to execute. It has no disk or network, and its clock and seed are parameters.
// It never modifies the identity, so the owner must store Output::persist before the next input.
//
// The settings select one of three modes:
//   static     --initial-cluster: all listed members bootstrap together. An empty process that
//              meets a member of a running cluster stops with an error.
//   added      --initial-cluster with --initial-cluster-state=existing: the process asks the listed
//              members to accept it as the member that `member add` created for its peer URLs.
//   discovery  --join, or a StatefulSet: see discovery_bootstrap.cc.
//
// Bootstrapping is a unanimous two-phase agreement, coordinated by the first initial member. The
// coordinator waits for two consecutive rounds of Hello in which every listed process responds,
// none is a member, all have the same configuration and all disk UUIDs differ. It then generates a
// bootstrap record F with random IDs and asks every initial member to promise it (Prepare). Each
// promise is synced before it is sent. Once all have promised, the coordinator becomes a member of
// F and sends a Hello to the others, which become members as soon as they see any member of F.
//
// Invariant: at most one F ever gains a member, unless all of its initial members lose their data.
// The coordinator is always the first durable member of F, so while its identity is still PROMISED,
// F has no member and the coordinator may safely propose another record with a higher attempt
// number. A process that promised F therefore accepts a different record only from F's proposer.
//
// Processes with a restored backup take part in the same agreement, with these additional rules:
// - All backups must be identical, or no cluster is created.
// - Unless the backup has an explicit revision jump, F fixes the new cluster's first revision.
// - Every process with the backup is an initial member. Only these start as voters (up to
//   max_initial_members), so that every possible leader has the data. The other initial members
//   start as learners, and receive a snapshot if they lack the backup.
// - A process with a backup does not join a running cluster, which would discard the backup, unless
//   --join does not list the process and the cluster started from the same backup.
// - While such an unlisted process keeps sending Hellos, no cluster is created without its backup.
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
#include "absl/time/time.h"
#include "server/member/cluster/identity.h"
#include "server/member/cluster/join.h"
#include "server/member/cluster/node_status.h"
#include "server/member/cluster/platform.h"
#include "server/raft/members.h"
#include "server/raft/random.h"

namespace kv::cluster {

// Settings for discovery mode, in which the candidates for membership are the --join entries or the
// pods of a StatefulSet. No two processes may use the same candidate name at the same time.
struct Discovery {
  // The --join entries, in order. Only these processes can bootstrap a cluster. Empty in a
  // StatefulSet, where pods are named `<pod_prefix>-<ordinal>` and the platform provides the count.
  std::vector<ListedMember> join_list;
  std::string pod_prefix;
  std::function<std::vector<std::string>(const std::string& name)> pod_urls;
  size_t max_initial_members = 3;  // Any further processes join afterwards.
  bool has_marker = false;
  // Lets a single process create a cluster even though there is no bootstrap marker to show that
  // none existed before. Set by --initial-cluster-state=new.
  bool may_bootstrap_alone = false;
  // Whether a lost cluster is automatically replaced by a new, empty one. This applies only if the
  // pods have no persistent volumes (BootstrapMarker::ephemeral).
  bool replaces_ephemeral = false;
  VoterLimit limit{};  // Sent with each request to join.

  bool in_stateful_set() const { return join_list.empty(); }
  // The name and URLs of one StatefulSet pod, or of `count` pods starting at ordinal `first`.
  ListedMember Pod(const std::string& name) const;
  std::vector<ListedMember> Pods(uint64_t first, uint64_t count) const;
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
  uint32_t min_cluster_version = 0;  // Every initial member must support this version.
  bool cluster_exists = false;       // --initial-cluster-state=existing
  // Describes the backup that was restored into the data directory, or is empty if there is none.
  // With a backup, the process creates a new cluster even if `cluster_exists` is set.
  std::string backup{};
  bool log_corrupt = false;  // The log is corrupt, but may hold writes that no other member has.
  bool asks_backup = false;  // Wait for OnBackup before creating an empty cluster.
  // Whether kvd restored `backup` automatically, rather than at an operator's request. Such a
  // backup may be used only while BackupVerdict::restore is nonzero.
  bool automatic_restore = false;
  bool needs_backup = false;  // --restore-from: never create an empty cluster.
  int64_t restore_above = 0;  // RestoreOptions::ChooseAbove for `backup`.
  std::function<absl::Time()> now = absl::UnixEpoch;  // Only used to choose the first revision.
};

// Tells a process without data whether to create an empty cluster, restore one or wait, based on
// what the continuous backup (--backup-url) contains.
struct BackupVerdict {
  std::string wait{};  // If non-empty, the reason to wait instead of creating an empty cluster.
  // The ID of the cluster to restore, or 0. The coordinator restores it once all peers have
  // responded.
  uint64_t restore = 0;
};

// Returns a NodeStatus with only those fields set that derive from `options` and `identity`.
NodeStatus StatusOf(const BootstrapOptions& options, const Identity& identity);
// Builds a process's entry for the bootstrap record from its status. The member ID is left unset.
InitialMember InitialMemberOf(const NodeStatus& status, const std::vector<std::string>& peer_urls);
// Tells the operator of `self`, which has a restored backup, how to run without the other members.
std::string HowToRunAlone(const std::optional<Discovery>& discovery, const ListedMember& self);

class Bootstrap {
 public:
  // A request to another process. The driver passes the response to the matching On*Response.
  struct Request {
    enum class Kind { kHello, kPrepare, kJoin };
    Kind kind = Kind::kHello;
    std::string to;                           // A name among peers().
    uint64_t round = 0;                       // The round of a Hello, for OnHelloResponse.
    std::optional<BootstrapRecord> record{};  // The record to prepare.
  };

  // The actions that the driver must carry out, in the order of these fields.
  struct Output {
    std::optional<Identity> persist;  // Must be durable before any action below.
    // The response to a Prepare or Forget request. A rejection is FAILED_PRECONDITION.
    absl::Status verdict;
    std::vector<Request> requests;
    std::string warning;                          // A line to log, unless it is empty.
    std::optional<BootstrapMarker> write_marker;  // Answered by OnMarkerWritten.
    bool read_marker = false;                     // Answered by OnMarkerRead.
    bool read_desired = false;                    // Answered by OnDesiredCount.
    bool read_names = false;                      // Answered by OnNames.
    // Tells a former member to reset its data directory and start over as a new process. If this is
    // set, all other fields are unset.
    bool begin_anew = false;
    // The process must restore a backup and start over. The value is the ID of the cluster to
    // restore from --backup-url, or 0 for --restore-from.
    std::optional<uint64_t> restore;
    // If this is an error, the process must exit with it. Always OK under discovery.
    absl::Status halt;
  };

  // `identity` must outlive this object.
  Bootstrap(BootstrapOptions options, const Identity* identity, uint64_t seed);
  Bootstrap(const Bootstrap&) = delete;
  Bootstrap& operator=(const Bootstrap&) = delete;

  // The inputs of the state machine. A response to Hello or Prepare may arrive late, twice or
  // never, but the driver must deliver exactly one result for each join request.
  Output Tick();  // Begins a round. Call it about once a second.
  Output OnHelloResponse(const std::string& name, uint64_t round,
                         const absl::StatusOr<NodeStatus>& response);
  Output OnPrepareResponse(const std::string& name, const BootstrapRecord& record,
                           const absl::Status& verdict);
  Output OnJoinResponse(const std::string& name, const absl::StatusOr<JoinAnswer>& response);
  Output OnHelloRequest(const NodeStatus& from);
  Output OnPrepareRequest(const BootstrapRecord& record);
  Output OnBackup(BackupVerdict verdict);
  // Handles `kvctl recover forget`. If the verdict is OK, the output has a marker to write.
  Output OnForgetRequest(uint64_t cluster_id);
  // Only discovery uses these inputs. Each read or write of the marker gets exactly one result.
  Output OnDesiredCount(const DesiredCount& desired);
  Output OnNames(const absl::StatusOr<std::vector<std::string>>& names);
  Output OnMarkerRead(const absl::StatusOr<BootstrapMarker>& marker);
  Output OnMarkerWritten(const absl::Status& status);

  // The response to Hello.
  NodeStatus node_status() const;
  const Identity& identity() const { return identity_; }
  // Whether this process belongs to a cluster and has the member list that it needs to start Raft.
  bool IsMember() const;
  // The error that has halted this process, or OK.
  const absl::Status& halt_error() const { return halt_error_; }
  // Fails while a restored backup conflicts with another backup or with a running cluster.
  absl::Status CheckRestore() const;
  // The member list from the join response. Set only if this process joined after its last restart.
  const std::optional<raft::Members>& joined() const { return joined_; }
  JoinRequest MakeJoinRequest() const;
  // The other processes that may appear in Request::to.
  std::vector<ListedMember> peers() const;
  const std::vector<std::string>& PeerUrls(const std::string& name) const {
    return peers_.at(name).listed.peer_urls;
  }

  // Lists what this process is waiting for and why, for example `m2 (http://10.0.0.2:2380):
  // connection refused`.
  std::vector<std::string> Missing() const;

 private:
  struct Peer {
    ListedMember listed;
    bool required = false;  // A listed member or a desired pod. Bootstrapping waits for it.
    bool named = false;     // A pod with a DNS record. Bootstrapping waits for it too.
    std::map<uint64_t, NodeStatus> answers;  // The usable responses of recent rounds, by round.
    std::optional<NodeStatus> member;        // Set if the peer was a member in `member_round`.
    uint64_t member_round = 0;
    std::string reason = "no response yet";  // Why the last response was unusable, if it was.
  };
  // The coordinator's record, and the initial members that have promised it.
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
    std::string finish_update;  // The kubectl command that unblocks a stuck rolling update.
  };

  // Called when this process, not yet a member, hears from a member of some cluster.
  void OnMemberMet(const NodeStatus& member, Output& output);
  bool JoinsAsAdded() const;  // Whether this process joins as a member that `member add` created.
  void AskToJoin(const std::vector<std::string>& names, Output& output);
  void SayHello(Output& output);
  // Whether this process must stay out of the given member's cluster, because joining would discard
  // its restored backup.
  bool KeepsBackupFrom(const NodeStatus& member) const;
  // Replaces the peers with `candidates`. Bootstrapping needs a response from all of `required`,
  // whose first `initial_members` entries become the initial members.
  void SetRequired(std::vector<ListedMember> required, size_t initial_members,
                   std::string config_hash, const std::vector<ListedMember>& candidates);
  bool IsRequired(std::string_view name) const;
  bool IsCoordinator() const {
    return !required_.empty() && required_.front().name == options_.name;
  }
  // Returns the initial members if all required processes have sent usable responses in two
  // consecutive rounds, and their backups are identical.
  std::optional<InitialMembers> AnsweringInitialMembers() const;
  void ContinueBootstrap(Output& output);
  void BootstrapIfAllPromised(Output& output);
  void BecomeInitialMember(const BootstrapRecord& record, Output& output);
  absl::Status ContradictionWith(const NodeStatus& member) const;
  // Names where the peers' names and addresses came from (such as "--join"), for error messages.
  std::string_view Source() const;
  // Fails if this process cannot bootstrap a cluster together with the peer.
  absl::Status CheckPeer(const Peer& peer, const NodeStatus& node_status) const;
  absl::Status CheckPeerConfig(const NodeStatus& node_status) const;
  // Fails if this process must not promise `record`.
  absl::Status CheckRecord(const BootstrapRecord& record) const;
  bool HasExpectedInitialMembers(const BootstrapRecord& record) const;
  absl::Status BackupBesideCluster(const NodeStatus& member) const;
  // Maps each backup to the names of the processes that have it. Considers only this process and
  // the required peers.
  std::map<std::string, std::vector<std::string>> RequiredBackups() const;
  absl::Status CheckNoUnlistedBackup() const;
  absl::Status CheckBackupsEqual() const;
  bool BeganWithOwnBackup(const NodeStatus& member) const;
  // Fails if this process has already promised a record from another proposer.
  absl::Status CheckNoOtherPromise(std::string_view proposer_uuid) const;
  void ProposeIfAllAnswered(Output& output);
  BootstrapRecord MakeRecord(InitialMembers initial_members);
  void AskPromises(Output& output);
  std::vector<std::string> MissingForBootstrap() const;

  // Discovery (discovery_bootstrap.cc).
  void StartDiscovery();
  void TickDiscovery(Output& output);
  void SetDiscoveryPeers(std::vector<ListedMember> required, std::vector<ListedMember> candidates);
  bool IsNamed(std::string_view name) const;
  bool MustKnowNames() const;
  std::vector<const NodeStatus*> Members() const;  // Peers recently seen to be cluster members.
  // Tries to join the cluster of the members that have responded, and halts if their responses are
  // inconsistent. Returns false if no member has responded.
  bool JoinMembers(Output& output);
  absl::Status CheckMembersAgree(const std::vector<const NodeStatus*>& members) const;
  // Fails if this process must not ask to join the given member's cluster yet.
  absl::Status CheckMayJoin(const NodeStatus& member) const;
  // Whether the coordinator may propose a record once all processes have answered.
  bool MayPropose(const InitialMembers& initial_members);
  bool HasMarker() const { return discovery_ && discovery_->has_marker; }
  bool MayReplaceMarked() const;  // Whether a new cluster may replace the one in the marker.
  bool MarkerAllowsBootstrap() const;
  // Whether the bootstrap marker says that a cluster has formed. If so, the coordinator may ignore
  // old promises when it proposes a new record.
  bool IsMarkedAsFormed() const {
    return marker_ && marker_->phase == BootstrapMarker::Phase::kFormed;
  }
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
  // The processes that must respond before a cluster is created: the listed members, or the desired
  // pods in ordinal order. Empty while the desired count is unknown.
  std::vector<ListedMember> required_;
  size_t initial_member_count_ = 0;  // How many entries of `required_` are initial members.
  std::map<std::string, Peer, std::less<>> peers_;
  std::optional<Proposal> proposal_;  // Only the coordinator has a proposal.
  bool joining_ = false;              // A response to kJoin is outstanding.
  std::string join_wait_;             // Why the join request has not been granted yet.
  BackupVerdict backup_verdict_{
      options_.asks_backup ? "a response from the backup store (--backup-url)" : ""};
  absl::Status halt_error_;
  bool total_loss_ = false;  // `halt_error_` reports total data loss. Reset if a member appears.
  raft::SplitMix64 random_;
  std::string config_hash_;
  uint64_t join_requests_ = 0;
  std::optional<raft::Members> joined_;
  // The last Hello from an unlisted process that holds a backup, and the round in which it came.
  std::optional<NodeStatus> unlisted_peer_;
  uint64_t unlisted_round_ = 0;
  // The pod names from DNS, if the last read was usable.
  std::optional<std::vector<std::string>> names_;
  std::optional<BootstrapMarker> marker_;          // Empty while the marker's content is unknown.
  std::optional<BootstrapMarker> writing_marker_;  // Set while a write is outstanding.
  Waits waits_;
};

}  // namespace kv::cluster
