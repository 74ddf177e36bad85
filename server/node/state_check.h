// Detects corrupt members: the leader compares the members' hashes over all keys at one revision,
// and raises the alarm CORRUPT for a member that differs from the majority.
//
// A check starts one interval after the last one, or later if reading the whole state takes long:
// it may use five percent of a thread. A check skips members that lag or have another compaction
// revision. It runs on the node's loop, and reads the keys on the node's thread pool.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "base/entry.h"
#include "server/node/context.h"
#include "server/replica/serve_on_loop.h"

namespace kv {

inline constexpr char kStateHashCall[] = "state-hash";

// The answer of one member.
struct StateHash {
  int64_t revision = 0;
  int64_t compacted = 0;
  uint32_t hash = 0;
  friend bool operator==(const StateHash&, const StateHash&) = default;
};

// The members whose hash differs from the most frequent one. If there is a tie, the leader's hash
// counts as correct. Answers with another revision or compaction than the leader's are ignored.
std::vector<MemberId> DivergentMembers(MemberId leader,
                                       const std::map<MemberId, StateHash>& answers);

class StateCheck {
 public:
  StateCheck(NodeContext& context, Replica& replica, KvMachine& machine)
      : context_(context), replica_(replica), machine_(machine) {}
  void Start();

 private:
  struct Round {
    int64_t revision = 0;
    absl::Duration timeout;  // Of each call.
    size_t awaited = 0;
    std::map<MemberId, StateHash> answers;
  };

  void Serve(const std::string& request, absl::Duration deadline, PeerCaller caller);
  void BeginLater(absl::Duration at_least = absl::ZeroDuration());
  void Begin();
  void AskOthers(const StateHash& own, absl::Duration took);
  // Tries the member's peer URLs in their order, until the member answers at one of them.
  void Ask(const std::shared_ptr<Round>& round, MemberId member, std::vector<std::string> urls);
  void Evaluate(const Round& round);
  void Raise(MemberId member);

  NodeContext& context_;
  Replica& replica_;
  KvMachine& machine_;
};

}  // namespace kv
