// Checks the invariants of a simulated cluster: within one member, between members, and between a
// member and its disk.
//
// It sees every event of the raft and apply loops, remembers across crashes what it saw, and ends
// the run at the first violation.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "proto/etcd/kv.pb.h"
#include "server/kv/kv_state_machine.h"
#include "server/member/cluster/identity.h"
#include "server/raft/core.h"
#include "storage/mvcc/mvcc.h"
#include "tests/sim/history.h"
#include "tests/sim/session_model.h"
#include "tests/sim/sim_disk.h"

namespace kv::sim {

// Ends the run because an invariant is violated.
[[noreturn]] void FailRun(std::string_view violation);

// The state of one process, as of the last check.
struct Life {
  Term term = 0;
  Position last;  // Of its log.
  Index commit = 0;
  Index applied = 0;
  uint64_t members_version = 0;
  Index configured = 0;  // The newest configuration that its machine has applied.
  bool led = false;
  bool begun = false;
  std::vector<Term> terms;  // Of the entries of its log, by index. 0: not seen.
  uint64_t looks = 0;
};

// The members since `since`, when their configuration was first known to be committed.
struct Configuration {
  Time since = 0;
  raft::Members members;
};

class InvariantChecker {
 public:
  // `disk_of` returns null if the disk of a member cannot be read: it is lost, damaged, or in
  // RocksDB's format. One in `thorough` checks of a core checks all of its invariants, which takes
  // time proportional to its log.
  InvariantChecker(std::function<const SimDisk*(MemberId)> disk_of, uint64_t thorough)
      : disk_of_(std::move(disk_of)), thorough_(thorough) {}

  // The cluster begins with a backup, and its log at a later position. Before the first start.
  void BeginsAt(Position base) { base_ = base; }
  // Call with the state of the first member that serves. The checks begin there, because pods
  // commit entries before that, and only the marker shows which of their clusters counts.
  void Bootstrapped(Position applied, const raft::Members& members) {
    if (applied.index > base_.index) base_ = applied;
    bootstrap_record_ = members;
  }
  void AfterRaft(Life& life, const raft::Core& core, Time now);
  void AfterApply(Life& life, MemberId id, const KvStateMachine& machine, Time now);
  // Call before the envelope is sent.
  void Sent(const raft::Envelope& envelope);

  Index last_committed() const { return base_.index + committed_.size(); }
  const EntryPtr& Committed(Index index) const { return committed_[index - base_.index - 1]; }
  Time CommittedAt(Index index) const {
    return index > base_.index ? committed_at_[index - base_.index - 1] : 0;
  }
  // Of the member that has applied the most.
  Revision newest_revision() const { return digests_.empty() ? 1 : digests_.back().second; }
  // All commands in log order, except for attempts that their session must not execute.
  std::vector<CommittedCommand> Log() const;
  SessionModel& sessions() { return sessions_; }  // As of the last committed entry.
  // The newest configuration that is committed.
  const raft::Members& committed_members() const {
    return configurations_.empty() ? bootstrap_record_ : configurations_.rbegin()->second;
  }
  // All committed configurations in log order, beginning with the founders'.
  std::vector<Configuration> Configurations() const;
  // Call when this member gets a quota: from now on it may raise NOSPACE.
  void MayRunOutOfSpace(MemberId id) { bounded_.insert(id); }
  // Number of envelopes, by type of message.
  using Counts = std::array<uint64_t, std::variant_size_v<raft::Message>>;
  const Counts& sent() const { return sent_; }

 private:
  void CheckTail(Life& life, const raft::Core& core);
  void CheckCommits(Life& life, const raft::Core& core, Time now);
  void TrackSessions(const Entry& entry);
  bool IsDurable(const raft::Members& members, const Entry& entry) const;
  void CheckLeader(const raft::Core& core);
  void CheckConfigurations(const raft::Core& core);
  void Voted(MemberId voter, Term term, MemberId candidate);

  struct Seen {
    uint32_t checksum = 0;
    Term term_before = 0;
  };
  struct PositionHash {
    size_t operator()(const Position& p) const { return p.index * 0x9e3779b97f4a7c15 + p.term; }
  };

  const std::function<const SimDisk*(MemberId)> disk_of_;
  const uint64_t thorough_;
  Position base_ = cluster::kBootstrapPosition;  // The log of the cluster starts after it.
  raft::Members bootstrap_record_;
  std::unordered_map<Position, Seen, PositionHash> entries_;  // Never iterated: order is random.
  Counts sent_{};
  std::map<Term, MemberId> leaders_;
  std::map<std::pair<MemberId, Term>, MemberId> votes_;
  std::map<MemberId, Term> terms_;  // The newest term in which each member made a promise.
  std::vector<EntryPtr> committed_;
  std::vector<Term> committed_in_;  // The leader's term when each entry was committed.
  std::vector<Time> committed_at_;
  std::vector<Time> applied_at_;  // Of the committed entries that some member has applied.
  std::map<Index, raft::Members> configurations_;
  SessionModel sessions_;
  std::set<Index> skipped_attempts_;
  std::set<MemberId> bounded_;  // Members that have had a quota.
  // Digest and revision of the state after each entry, by index. Revision 0: not seen.
  std::vector<std::pair<uint64_t, Revision>> digests_;
  std::set<std::pair<std::string, std::string>> adjacent_;  // Pairs of configurations checked.
};

Row RowOf(const mvccpb::KeyValue& kv);
// Returns the keys at `revision`, or the live keys if it is 0.
std::vector<Row> RowsIn(const KvStore& store, Revision revision = 0);

// Whether a quorum of `a` and a quorum of `b` can have no member in common.
bool HaveDisjointQuorums(const raft::Members& a, const raft::Members& b);

// A login of root that puts the id of an operation into its command. The services keep no other
// part of every request.
Principal PrincipalFor(OperationId id);
OperationId OperationOf(std::string_view command);  // 0: it has no such login.

}  // namespace kv::sim
