// Recovery at startup: finds out from which state a member continues.
//
// Only the log is synced, so the machine's state may be behind it. It can be ahead of the log only
// while a snapshot is adopted, which happens in this order: a record in the log store, the new
// state, the reset of the log.
#pragma once

#include "absl/status/statusor.h"
#include "server/raft/core.h"
#include "server/replica/state_machine.h"
#include "storage/log/floor.h"
#include "storage/log/log_store.h"

namespace kv {

// Compares the machine's applied position (index and term) with the log. If the log contains it,
// the later entries are replayed, without a leader up to the floor's commit index. If a crash
// interrupted the adoption of a snapshot at that position, the log is reset to it, durably.
// Otherwise returns an error with both positions. Call it before the loops start. `contents` comes
// from `store` and has passed Floor::Open.
absl::StatusOr<raft::StoredState> Recover(LogStore::Contents contents, LogStore& store,
                                          Floor& floor, const StateMachine& machine);

// Returns the newest configuration in the log, committed or not.
raft::Members NewestMembers(const raft::StoredState& stored);

}  // namespace kv
