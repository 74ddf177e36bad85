// StateCheck detects diverged replicas. The leader compares the members' state hashes at one log
// index, and repeats the comparison after a mismatch. A member that is outvoted both times is
// marked corrupt and repaired; any other repeated mismatch raises the CORRUPT alarm. Standbys don't
// vote or raise alarms, but a standby is outvoted if it differs while the others agree.
//
// A snapshot inherits its sender's errors, so each state records its *sources*: the members that it
// was copied from. A hash is *witnessed* if two members agree on it and their states have no source
// in common. A state's sources are cleared when its hash is witnessed, and also when all members
// agree. The second rule is for a cluster that grew from one member: all its states share that
// source, so no hash would ever be witnessed and no member could be repaired.
//
// Checks are at least one interval apart, or more if needed to keep hashing below 5% of a thread.
// Members hash one at a time so that hashing never slows down a quorum. A member is skipped if it
// lags, is corrupt or has compacted in the meantime. StateCheck runs on the node's loop, and reads
// the keys on the node's thread pool.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "base/entry.h"
#include "proto/internal/peer.pb.h"
#include "server/member/context.h"
#include "server/replica/serve_on_loop.h"

namespace kv {

inline constexpr char kStateHashCall[] = "state-hash";
// Anyone with the peer secret can send a verdict in kStateHashCall, so a member verifies it by
// calling the leader back with this RPC. The request and the response are both a StateHashRequest,
// in which `to_member_id` identifies the member.
inline constexpr char kStateVerdictCall[] = "state-verdict";

// One member's hash of its keys and their history up to `revision`, and of its leases, users and
// quotas at the log index `index`. `compacted` is set only if the history has been compacted since
// then.
using StateHash = kvd::internal::StateHashResponse;

// Returns the members whose hash differs from the best-supported one. A hash is best supported if
// it is witnessed (see above), or otherwise if the most members report it; the leader's wins a tie.
// Ignores hashes whose log position or compacted revision differs from the leader's.
std::vector<MemberId> DivergentMembers(MemberId leader,
                                       const std::map<MemberId, StateHash>& answers);

// Whether a quorum of voters agrees on a witnessed hash (see above) that differs from the hash of
// `member`. Returns false if the members run different kvd releases, because the mismatch could
// then be a bug in the majority's release.
bool IsOutvoted(MemberId member, const raft::Members& members,
                const std::map<MemberId, StateHash>& answers);

class StateCheck {
 public:
  StateCheck(NodeContext& context, Replica& replica, KvStateMachine& machine)
      : context_(context), replica_(replica), machine_(machine) {}
  // Runs a check every `interval`. After a mismatch, it waits `retry_pause` and compares again.
  void Start(absl::Duration interval, absl::Duration retry_pause);

 private:
  struct Round {
    int64_t revision = 0;
    raft::Members members;
    std::map<MemberId, StateHash> answers;
  };

  void Serve(const std::string& request, absl::Duration timeout, PeerCompletion caller);
  // Hashes the state at log index `index`, and calls `done` on the node's loop.
  void Hash(Index index, absl::AnyInvocable<void(absl::StatusOr<StateHash>) &&> done);
  Task<> Run();
  Task<absl::Duration> Compare();
  // Proposes a STATE_CHECK entry. With `mismatch`, the entry also records that the members differ.
  void Propose(bool mismatch, Replica::ProposalDone done);
  bool Evaluate(const Round& round);  // Returns true if the comparison must be repeated.
  void ConfirmSources(const Round& round);
  enum class Verdict { kOutvoted, kConfirmed };
  void SendVerdict(const Round& round, MemberId member, Verdict verdict);
  void FetchVerdict();
  void ServeVerdict(const std::string& request, absl::Duration timeout, PeerCompletion caller);
  void OnVerdict(const StateHash& hash, Verdict verdict);
  void RaiseCorruptAlarm(MemberId member);

  NodeContext& context_;
  Replica& replica_;
  KvStateMachine& machine_;
  absl::Duration interval_;
  absl::Duration retry_pause_;
  // Background calls to View::CheckValues hold a weak pointer to this, and stop when it expires.
  const std::shared_ptr<bool> alive_ = std::make_shared<bool>();
  std::optional<std::string> last_hash_;  // The last hash that this member has computed, encoded.
  std::weak_ptr<const Database> hashed_state_;  // The state from which `last_hash_` was computed.
  // The members that differed in their last comparison, and whether each was outvoted.
  std::map<MemberId, bool> differed_;
  std::map<MemberId, std::string> verdicts_;  // The last verdict sent to each member.
  bool log_grew_ = false;                     // The log grew during the last round.
};

}  // namespace kv
