// Bootstrap decides how a disk becomes a member: it founds a cluster, or it joins a running one.
//
// Pure: each input returns one Output, which BootstrapDriver carries out. It has no clock, disk,
// network or source of randomness (the seed is a parameter). Owned by the node's loop.
//
// The settings choose one of three ways:
//   found      --initial-cluster: all listed members found one cluster together. A blank disk that
//              meets a member of a running cluster stops with an error.
//   added      --initial-cluster with --initial-cluster-state=existing: the disk asks the listed
//              members to admit it as the member that `member add` created for its peer URLs.
//   discovery  --join, or a StatefulSet: see discovery_bootstrap.h.
//
// Founding is a unanimous agreement in two phases. The first founder is the coordinator. It waits
// until every listed process has answered two rounds of Hello in a row: none is a member, all have
// the same configuration, all disks are different. Then it draws a record F of random ids and asks
// every founder to promise it (Prepare). A promise is durable before it is answered. After all
// promises the coordinator becomes a member of F and tells the other founders (Commit). They also
// learn it from any later Hello.
//
// Law: at most one F ever gains a member, unless every disk of its founders was emptied. A member
// of F exists only after F's coordinator became one on its own disk, durably. So as long as that
// disk still says PROMISED, nobody is a member and the coordinator may propose another record, with
// a higher attempt. A founder that promised F therefore accepts another record only from the disk
// that proposed F.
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
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "server/cluster/identity.h"
#include "server/cluster/join.h"
#include "server/cluster/node_status.h"
#include "server/cluster/platform.h"
#include "server/raft/members.h"
#include "server/raft/random.h"

namespace kv::cluster {

// Settings of discovery: slots instead of a list of members. A slot is a name that one process at a
// time has, for example a pod of a StatefulSet.
struct Discovery {
  // --join, in the order given. A process that is not among them never founds. Empty: a
  // StatefulSet, whose slot n is named `<slot_prefix>-<n>`; the platform says how many there are.
  std::vector<ListedMember> slots;
  std::string slot_prefix;
  std::function<std::vector<std::string>(const std::string& name)> slot_urls;
  size_t founders_max = 3;  // --bootstrap-max-founders
  bool has_marker = false;
  // --initial-cluster-state=new: a single slot founds a cluster although no marker could tell it
  // that there was one before.
  bool may_found_alone = false;
  // --bootstrap-on-total-loss=reinitialize
  bool reinitialize = false;

  bool counts_slots() const { return slots.empty(); }
  // Of a StatefulSet: the slot of that name, and `count` slots from number `first` on.
  ListedMember Slot(const std::string& name) const;
  std::vector<ListedMember> Slots(uint64_t first, uint64_t count) const;
};

struct BootstrapOptions {
  std::string name;
  std::vector<ListedMember> list;        // Sorted by name; holds `name`. Empty under discovery.
  std::optional<Discovery> discovery{};  // Instead of the list.
  std::vector<std::string> peer_urls{};
  std::vector<std::string> client_urls;
  std::string token_hash;
  std::string config_hash;  // With a list.
  std::string version;
  uint32_t machine_version = 1;
  bool cluster_exists = false;  // With a list: --initial-cluster-state=existing.
  std::string backup{};         // As Founder::backup. With a backup, `cluster_exists` is ignored.
  bool log_damaged = false;     // The disk is stale, but may have writes that no other cluster has.
};

// What a process says about itself, as far as its settings and its disk tell.
NodeStatus StatusOf(const BootstrapOptions& options, const Identity& identity);

class Bootstrap {
 public:
  // A request to another process. Its response is an input.
  struct Request {
    enum class Kind { kHello, kPrepare, kCommit, kJoin };
    Kind kind = Kind::kHello;
    std::string to;                        // A name among peers().
    uint64_t round = 0;                    // kHello: part of the response.
    std::optional<FoundingRecord> record;  // kPrepare, kCommit.
  };

  // To be carried out in this order.
  struct Output {
    std::optional<Identity> persist;  // Durable before anything below is done.
    // The response to Prepare, Commit and Forget; empty: granted.
    std::optional<std::string> refusal;
    std::vector<Request> requests;
    std::optional<Marker> write_marker;  // Answered by OnMarkerWritten.
    bool read_marker = false;            // Answered by OnMarkerRead.
    bool read_desired = false;           // Answered by OnDesiredCount.
    bool read_names = false;             // Answered by OnNames.
    // Under discovery: this disk of a former member is to become a blank disk. Nothing else is set.
    bool begin_anew = false;
    // With a list: the process must stop. The reason and the next step.
    std::optional<std::string> halt;
  };

  // The kind of bootstrap that `options` ask for.
  static std::unique_ptr<Bootstrap> Make(BootstrapOptions options, Identity identity,
                                         uint64_t seed);
  // With a list.
  Bootstrap(BootstrapOptions options, Identity identity, uint64_t seed);
  virtual ~Bootstrap() = default;
  Bootstrap(const Bootstrap&) = delete;
  Bootstrap& operator=(const Bootstrap&) = delete;

  // Inputs. Responses may come late, twice or never; those to kJoin come exactly once.
  virtual Output Tick();  // About once a second: begins a round.
  Output OnHelloResponse(const std::string& name, uint64_t round,
                         const absl::StatusOr<NodeStatus>& response);
  Output OnPrepareResponse(const std::string& name, const FoundingRecord& record,
                           const absl::StatusOr<std::string>& refusal);
  Output OnJoinResponse(const std::string& name, const absl::StatusOr<JoinAnswer>& response);
  Output OnHelloRequest(const NodeStatus& from);
  Output OnPrepareRequest(const FoundingRecord& record);
  Output OnCommitRequest(const FoundingRecord& record);
  // An operator gives up the cluster whose disks are all lost: refusal, or write_marker.
  Output OnForgetRequest(uint64_t cluster_id);
  // Inputs that only discovery asks for. Those of the marker come exactly once.
  virtual Output OnDesiredCount(const DesiredCount& /*desired*/) { return {}; }
  virtual Output OnNames(const absl::StatusOr<std::vector<std::string>>& /*names*/) { return {}; }
  virtual Output OnMarkerRead(const absl::StatusOr<Marker>& /*marker*/) { return {}; }
  virtual Output OnMarkerWritten(const absl::Status& /*status*/) { return {}; }
  // Under discovery: the owner found a contradiction and this process must not go on.
  void Halt(std::string reason) { halted_ = std::move(reason); }

  // The response to another disk's request to join, until this process runs as a member.
  std::string WhyNotAdmit() const;
  // The response to Hello.
  NodeStatus node_status() const;
  const Identity& identity() const { return identity_; }
  // Whether this disk is a member that knows the other members. It may start then.
  bool IsMember() const;
  // Under discovery: the contradiction that stopped this process; empty: none.
  const std::string& halted() const { return halted_; }
  // Why a restore cannot go on until an operator acts, with the next step; empty: no reason. The
  // disk goes on asking, so the operator need not restart it.
  std::string RestoreConflict() const;
  // The members when this disk joined; nothing if it founded, or joined before this start.
  const std::optional<raft::Members>& joined() const { return joined_; }
  JoinRequest MakeJoinRequest() const;
  // The processes that this one sends requests to.
  std::vector<ListedMember> peers() const;
  const ListedMember* FindPeer(const std::string& name) const;  // Null: none of them.

  // The processes and facts that this disk waits for, each with the reason, for example
  // `m2 (http://10.0.0.2:2380): connection refused`.
  virtual std::vector<std::string> Missing() const;

 protected:
  struct Peer {
    ListedMember listed;
    bool required = false;  // A founder or a wanted slot: founding needs its responses.
    bool named = false;     // The platform knows a process of that name: founding needs them, too.
    std::map<uint64_t, NodeStatus> answers;  // Good responses of the last rounds, by round.
    std::optional<NodeStatus> member;        // A member, seen in `member_round`.
    uint64_t member_round = 0;
    std::string reason = "no answer yet";  // Why the last response was not good; empty: it was.
  };
  // The coordinator's record, and the founders that have promised it.
  struct Proposal {
    FoundingRecord record;
    std::map<std::string, bool, std::less<>> promised;
  };

  // The decisions that differ under discovery.
  //
  // A peer is a member of a cluster, and this disk is none.
  virtual void OnMemberMet(const NodeStatus& member, Output& output);
  // Why this disk promises nothing now, whatever the record; empty: it may promise.
  virtual std::string WhyNoPromise() const;
  // Whether the coordinator may propose a record once all processes have answered.
  virtual bool MayPropose(const std::vector<Founder>& /*founders*/) { return true; }
  // Whether promises that were made before are void.
  virtual bool ArePromisesVoid() const { return false; }
  // All founders have promised the proposal.
  virtual void OnAllPromised(Output& output) { BecomeFounder(proposal_->record, output); }
  // Why a cluster may not be given up; empty: it may, and `write_marker` is set.
  virtual std::string Forget(uint64_t cluster_id, Output& output);

  bool JoinsAsAdded() const;  // With a list: whether this disk joins instead of founding.
  void AskToJoin(const std::vector<std::string>& names, Output& output);
  void SayHello(Output& output);
  void RememberMember(const NodeStatus& member);
  // Whether this disk holds a backup that it must not give up for the cluster of `member`.
  bool KeepsBackupFrom(const NodeStatus& member) const;
  // Sets the processes to ask, `candidates`. A cluster is founded only if all of `required`
  // respond. The first `founders` of them become its members.
  void SetRequired(std::vector<ListedMember> required, size_t founders, std::string config_hash,
                   const std::vector<ListedMember>& candidates);
  bool IsRequired(std::string_view name) const;
  bool IsFounder(std::string_view name) const;
  bool IsCoordinator() const {
    return !required_.empty() && required_.front().name == options_.name;
  }
  // The founders, once all required processes gave good answers in two rounds in a row, and
  // hold no different backups.
  std::optional<std::vector<Founder>> AnsweringFounders() const;
  void ContinueFounding(Output& output);
  void FoundIfAllPromised(Output& output);
  void BecomeFounder(const FoundingRecord& record, Output& output);
  // Whether this disk promised to found the cluster of `member`, and missed the commit.
  bool IsMissedCommit(const NodeStatus& member) const;
  std::string ContradictionWith(const NodeStatus& member) const;
  // The source of names and addresses, for error messages.
  std::string_view Source() const;
  // Of this disk, or of the blank disk that it asks to become.
  const std::string& uuid() const {
    return identity_.state == State::kStale ? identity_.next_uuid : identity_.node_uuid;
  }

  const BootstrapOptions options_;
  Identity identity_;
  uint64_t round_ = 0;
  // The list, or the wanted slots in their order; empty while those are not known.
  std::vector<ListedMember> required_;
  size_t founders_ = 0;  // The first ones of required_.
  std::map<std::string, Peer, std::less<>> peers_;
  std::optional<Proposal> proposal_;  // Of the coordinator.
  bool joining_ = false;              // A response to kJoin is outstanding.
  std::string join_wait_;             // Why no member has admitted this disk yet.
  std::string halted_;
  bool lost_ = false;  // `halted_` says that all disks are lost. An operator may revoke it.

 private:
  // Why nothing is founded with a peer of this status; empty: no reason. The same below.
  std::string FaultOf(const Peer& peer, const NodeStatus& node_status) const;
  std::string ConfigFaultOf(const NodeStatus& node_status) const;
  // Why a record is not promised.
  std::string FaultOf(const FoundingRecord& record) const;
  bool HasExpectedFounders(const FoundingRecord& record) const;
  std::string BackupBesideCluster(const NodeStatus& member) const;
  std::vector<Founder> RequiredDisks() const;  // Only name and backup, from the latest responses.
  std::string UnlistedBackup() const;
  std::string DifferentBackups() const;
  bool BeganWithOwnBackup(const NodeStatus& member) const;
  // An earlier promise that only another disk may replace; empty: none.
  std::string BoundTo(std::string_view proposer_uuid) const;
  void ProposeIfAllAnswered(Output& output);
  FoundingRecord MakeRecord(std::vector<Founder> founders);
  void AskPromises(Output& output);

  raft::SplitMix64 random_;
  std::string config_hash_;
  uint64_t join_requests_ = 0;
  std::optional<raft::Members> joined_;
  // The last process with a backup that sent a Hello although it is not required, and the round.
  std::optional<NodeStatus> unlisted_;
  uint64_t unlisted_round_ = 0;
};

}  // namespace kv::cluster
