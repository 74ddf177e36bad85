#include "server/replica/stored_state.h"

#include <optional>
#include <utility>
#include <vector>

#include "base/coverage.h"
#include "base/status.h"

namespace kv {
namespace {

// Whether the state machine may legitimately be ahead of a log that ends at `last`, because it
// applied entries that only other members had synced (RULE 107 in server/raft/README.md).
bool WasAppliedAhead(MemberId self, Position last, const StateMachine& machine) {
  const Position applied = machine.applied();
  return machine.cluster_version() >= kApplyAheadVersion && applied.index > last.index &&
         applied.term == last.term && raft::HasQuorumWithout(machine.members(), self);
}

}  // namespace

absl::StatusOr<raft::StoredState> LoadStoredState(MemberId self, LogStore::Contents contents,
                                                  LogStore& store, LogWatermark& watermark,
                                                  const StateMachine& machine) {
  Position applied = machine.applied();
  if (contents.hard_state.term < applied.term) {
    return DataLoss(
        "the state on disk is at index {}, term {}, but the log ends in term {}: the log lost "
        "entries or belongs to another member",
        applied.index, applied.term, contents.hard_state.term);
  }
  if (contents.Holds(applied)) {
    if (applied.index < contents.last().index) COVER("replica.replay_after_start");
    // base_members should be the configuration at the log's base, but the one at `applied` is safe
    // too, because configurations through `applied` are committed and never rolled back.
    return raft::StoredState{.hard_state = contents.hard_state,
                             .base = contents.base,
                             .base_members = machine.members(),
                             .entries = std::move(contents.entries),
                             .applied = applied.index,
                             .commit = watermark.mark().commit};
  }
  const bool was_installing = contents.installing == applied;
  if (was_installing || WasAppliedAhead(self, contents.last(), machine)) {
    if (was_installing) {
      COVER("replica.finish_adoption_at_start");
    } else {
      COVER("replica.state_ahead_of_log");
    }
    std::vector<LogUpdate> updates(1);
    updates[0].reset = applied;
    RETURN_IF_ERROR(watermark.LowerFor(updates));
    RETURN_IF_ERROR(store.Commit(updates));
    return raft::StoredState{.hard_state = contents.hard_state,
                             .base = applied,
                             .base_members = machine.members(),
                             .entries = {},
                             .applied = applied.index};
  }
  return DataLoss(
      "the state on disk is at index {}, term {}, which is not in the log (entries ({}, {}], last "
      "term {}): the log lost entries or belongs to another member",
      applied.index, applied.term, contents.base.index, contents.last().index,
      contents.last().term);
}

raft::Members NewestMembers(const raft::StoredState& stored) {
  for (auto entry = stored.entries.rbegin(); entry != stored.entries.rend(); ++entry) {
    if ((*entry)->kind != EntryKind::kMembers) continue;
    if (std::optional<raft::Members> members = raft::DecodeMembers((*entry)->data)) {
      return *std::move(members);
    }
  }
  return stored.base_members;
}

}  // namespace kv
