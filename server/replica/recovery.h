// Recovery at startup: finds out from which state a member continues.
//
// Only the log is synced, so the machine's state may be behind it. It can be ahead of the log in
// two cases. A snapshot is adopted in this order: a record in the log store, the new state, the
// reset of the log. And the state may be flushed with entries that only the other members have
// synced (RULES 106 and 107).
#pragma once

#include "absl/status/statusor.h"
#include "server/raft/core.h"
#include "server/replica/state_machine.h"
#include "storage/log/floor.h"
#include "storage/log/log_store.h"

namespace kv {

// Returns the state with which the Raft core starts. If the log contains the state machine's
// applied position, later entries will be replayed; up to the Floor's commit index that needs no
// leader. If the state is ahead for one of the two reasons above, durably resets the log to it.
// Otherwise returns DataLoss. Call it before the loops start. `contents` comes from `store` and has
// passed Floor::Open.
absl::StatusOr<raft::StoredState> Recover(MemberId self, LogStore::Contents contents,
                                          LogStore& store, Floor& floor,
                                          const StateMachine& machine);

// Returns the newest configuration in the log, committed or not.
raft::Members NewestMembers(const raft::StoredState& stored);

}  // namespace kv
