// Detects corrupt members: the leader compares the members' hashes over all keys at one revision,
// and raises the alarm CORRUPT for a member that differs from the majority.
//
// A check starts one interval after the last one, or later if reading the whole state takes long:
// it may use five percent of a thread. A check skips members that lag or have another compaction
// revision. Public functions are thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/entry.h"
#include "server/kv/kv_machine.h"
#include "server/replica/network.h"
#include "server/replica/replica.h"
#include "server/runtime/loop_handle.h"
#include "server/runtime/runtime.h"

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
  struct Parts {  // All must outlive it.
    Runtime* runtime = nullptr;
    Network* network = nullptr;
    Replica* replica = nullptr;
    KvMachine* machine = nullptr;
    Loop* loop = nullptr;
    Executor* work = nullptr;  // For reading all keys, which takes long.
    std::function<void(std::string_view line)> log;
  };
  StateCheck(Parts parts, absl::Duration interval);
  ~StateCheck();
  StateCheck(const StateCheck&) = delete;
  StateCheck& operator=(const StateCheck&) = delete;

  void Start();

 private:
  struct Round {
    int64_t revision = 0;
    absl::Duration timeout;  // Of each call.
    size_t awaited = 0;
    std::map<MemberId, StateHash> answers;
  };

  void Serve();
  void BeginLater(absl::Duration delay);
  void Begin();
  void AskOthers(const StateHash& own, absl::Duration took);
  // Tries the member's peer URLs in their order, until the member answers at one of them.
  void Ask(const std::shared_ptr<Round>& round, MemberId member, std::vector<std::string> urls);
  void Evaluate(const Round& round);
  void Raise(MemberId member);

  const Parts parts_;
  const absl::Duration interval_;
  const std::shared_ptr<LoopHandle> handle_;
};

}  // namespace kv
