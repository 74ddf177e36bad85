// Detects corrupt members: the leader compares the hashes of the members' states at one log index.
// After a mismatch it compares them again at once. A member that is outvoted both times counts as
// damaged, and is repaired. Any other repeated mismatch raises the alarm CORRUPT.
// Standbys have no say, and raise no alarm. If the others agree, a standby that differs is
// outvoted.
//
// A snapshot has the errors of its source. So a hash is *witnessed* only if two members have it
// whose states share no source. A state forgets its sources when its hash is witnessed, or when all
// members agree. Without the second rule, a cluster that grew from one member would never repair.
//
// A check starts one interval after the last one, or later if reading the whole state takes long:
// it may use five percent of a thread. The members compute their hashes one after the other, so a
// quorum is always free of that work. A check skips members that lag, are damaged, or have
// compacted meanwhile. It runs on the node's loop, and reads the keys on the node's thread pool.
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
// Anybody with the peer secret can send a verdict in kStateHashCall, but only the leader answers at
// the leader's address. So a member first asks the leader for its last verdict on that member. Both
// the request and the response are a StateHashRequest, and `to_member_id` names the member.
inline constexpr char kStateVerdictCall[] = "state-verdict";

// One member's hash over its keys and their history up to `revision`. If `index` is not 0, it also
// covers the leases, users and quotas at that index, and `compacted` is 0 unless a compaction has
// followed that entry.
using StateHash = kvd::internal::StateHashResponse;

// The members whose hash is not the best one. A witnessed hash is best, then the most frequent one,
// then the leader's. Answers of another moment or compaction than the leader's are ignored.
std::vector<MemberId> DivergentMembers(MemberId leader,
                                       const std::map<MemberId, StateHash>& answers);

// Whether a quorum of voters agrees on a witnessed hash that `member` lacks. Returns false if the
// answers come from different releases, because the majority's release may have the bug.
bool IsOutvoted(MemberId member, const raft::Members& members,
                const std::map<MemberId, StateHash>& answers);

class StateCheck {
 public:
  StateCheck(NodeContext& context, Replica& replica, KvMachine& machine)
      : context_(context), replica_(replica), machine_(machine) {}
  // Checks every `interval`, and repeats a check that has found a mismatch after `retry_pause`.
  void Start(absl::Duration interval, absl::Duration retry_pause);

 private:
  struct Round {
    int64_t revision = 0;
    raft::Members members;
    std::map<MemberId, StateHash> answers;
  };

  void Serve(const std::string& request, absl::Duration timeout, PeerCompletion caller);
  // Hashes at `index`, or at `revision` if that is 0, as a 0.3.0 leader asks at machine version 1.
  // Calls `done` on the node's loop.
  void Hash(Revision revision, Index index,
            absl::AnyInvocable<void(absl::StatusOr<StateHash>) &&> done);
  Task<> Run();
  Task<absl::Duration> Compare();  // Yields the minimum time until the next check.
  void Propose(bool mismatch, Replica::ProposalDone done);
  bool Evaluate(const Round& round);  // Returns true if the comparison must be repeated.
  void ConfirmSources(const Round& round);
  enum class Verdict { kOutvoted, kConfirmed };
  void Tell(const Round& round, MemberId member, Verdict verdict);
  void VerifyVerdict(const std::string& claimed);
  void ServeVerdict(const std::string& request, absl::Duration timeout, PeerCompletion caller);
  void OnVerdict(const StateHash& hash, Verdict verdict);
  void Raise(MemberId member);

  NodeContext& context_;
  Replica& replica_;
  KvMachine& machine_;
  absl::Duration interval_;
  absl::Duration retry_pause_;
  const std::shared_ptr<bool> alive_ = std::make_shared<bool>();  // Its end cancels a value check.
  std::optional<std::string> own_;        // The last hash that this member has computed, encoded.
  std::weak_ptr<const Database> hashed_;  // The state from which `own_` was computed.
  // The members that differed in their last comparison, and whether each was outvoted.
  std::map<MemberId, bool> differed_;
  std::map<MemberId, std::string> verdicts_;  // The last request that Tell sent to each member.
  bool busy_ = false;                         // The log grew during the last round.
};

}  // namespace kv
