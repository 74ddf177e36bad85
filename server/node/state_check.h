// Detects corrupt members: the leader compares the members' hashes over all keys at one revision.
// After a mismatch it compares them again at once. A member that is outvoted both times counts as
// damaged, and is repaired. Any other repeated mismatch raises the alarm CORRUPT.
//
// A check starts one interval after the last one, or later if reading the whole state takes long:
// it may use five percent of a thread. The members compute their hashes one after the other, so a
// quorum is always free of that work. A check skips members that lag, are damaged, or have another
// compaction revision. It runs on the node's loop, and reads the keys on the node's thread pool.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "base/entry.h"
#include "server/node/context.h"
#include "server/replica/serve_on_loop.h"

namespace kv {

inline constexpr char kStateHashCall[] = "state-hash";

// One member's hash over all keys at `revision`.
struct StateHash {
  int64_t revision = 0;
  int64_t compacted = 0;
  uint32_t hash = 0;
  std::string version = {};  // The release of the member.
  friend bool operator==(const StateHash&, const StateHash&) = default;
};

// The members whose hash differs from the most frequent one. If there is a tie, the leader's hash
// counts as correct. Answers with another revision or compaction than the leader's are ignored.
std::vector<MemberId> DivergentMembers(MemberId leader,
                                       const std::map<MemberId, StateHash>& answers);

// Whether a quorum of voters agrees on a hash that differs from that of `member`. Returns false if
// the answers come from different releases, because the majority's release may have the bug.
bool IsOutvoted(MemberId member, const raft::Members& members,
                const std::map<MemberId, StateHash>& answers);

class StateCheck {
 public:
  StateCheck(NodeContext& context, Replica& replica, KvMachine& machine)
      : context_(context), replica_(replica), machine_(machine) {}
  void Start();

 private:
  struct Round {
    int64_t revision = 0;
    absl::Duration timeout;  // The timeout of each call.
    absl::Duration pause;    // The minimum time until the next round.
    raft::Members members;
    std::vector<std::pair<MemberId, std::string>> unasked;  // Each member with each of its URLs.
    std::map<MemberId, StateHash> answers;
  };

  void Serve(const std::string& request, absl::Duration timeout, PeerCompletion caller);
  // Calls `done` on the node's loop.
  void Hash(Revision revision, absl::AnyInvocable<void(absl::StatusOr<StateHash>) &&> done);
  void BeginLater(absl::Duration at_least = absl::ZeroDuration());
  void CheckValues();
  void Begin();
  void AskNext(const std::shared_ptr<Round>& round);
  void Evaluate(const Round& round);
  void TellOutvoted(const Round& round, MemberId member);
  void OnOutvoted(const StateHash& hash);
  void Raise(MemberId member);

  NodeContext& context_;
  Replica& replica_;
  KvMachine& machine_;
  const std::shared_ptr<bool> alive_ = std::make_shared<bool>();  // Its end cancels CheckValues.
  std::optional<StateHash> own_;          // The last hash that this member has computed.
  std::weak_ptr<const Database> hashed_;  // The state from which `own_` was computed.
  // The members that differed in their last comparison, and whether each was outvoted.
  std::map<MemberId, bool> differed_;
};

}  // namespace kv
