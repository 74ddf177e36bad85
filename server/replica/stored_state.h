// Reconciles the Raft log with the state machine at startup.
//
// Only the log is synced, so after a crash the state machine is usually behind it. The state
// machine may be ahead for two reasons: a crash interrupted a snapshot installation before its last
// step, the log reset; or it flushed entries that only other members had synced (RULES 106 and 107
// in server/raft/README.md).
#pragma once

#include "absl/status/statusor.h"
#include "server/raft/core.h"
#include "server/replica/state_machine.h"
#include "storage/log/log_store.h"
#include "storage/log/log_watermark.h"

namespace kv {

// Returns the Raft core's initial state. If the log contains the state machine's applied position,
// the later entries will be replayed; those that the log watermark records as committed don't wait
// for a leader. If the state machine is ahead because of an interrupted snapshot installation or
// unsynced entries, durably resets the log to the applied position. Otherwise returns DataLoss.
// Call it before the loops start, with `contents` read from `store` and checked by
// LogWatermark::Open.
absl::StatusOr<raft::StoredState> LoadStoredState(MemberId self, LogStore::Contents contents,
                                                  LogStore& store, LogWatermark& watermark,
                                                  const StateMachine& machine);

// Returns the newest configuration in the log, committed or not.
raft::Members NewestMembers(const raft::StoredState& stored);

}  // namespace kv
