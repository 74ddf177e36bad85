// The results of a Replica's requests, and its errors.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/entry.h"
#include "base/runtime/phases.h"
#include "server/raft/members.h"
#include "server/replica/state_machine.h"

namespace kv {

// Why a request failed. After any error but kUnknown, the request had no effect. The API maps the
// values to etcd's errors. Do not renumber them: members exchange them in ProposalAnswer.
enum class ReplicaError : uint8_t {
  kNone = 0,
  kNoLeader = 1,     // No leader was found before the timeout.
  kOverloaded = 2,   // Too many requests are in flight, or the log is full.
  kNotAccepted = 3,  // The leader rejected the request, or its entry was overwritten.
  kStopped = 4,      // The replica is shutting down.
  kUnknown = 5,      // The request timed out or lost its connection, and may have taken effect.
};
std::string_view Describe(ReplicaError error);

struct ProposalResult {
  ReplicaError error = ReplicaError::kNone;
  Reply reply{};        // The state machine's reply, if `error` is kNone.
  Position position{};  // The position of the command's entry.
  Phases phases{};
};

struct ReadResult {
  ReplicaError error = ReplicaError::kNone;  // kUnknown means that the read timed out.
  Index index = 0;                           // This member has applied at least this index.
  Phases phases{};
};

struct MembersResult {
  ReplicaError error = ReplicaError::kNone;
  // If `error` is kNotAccepted, this says why the leader rejected the change. It is kNone if the
  // leader appended the change, but the entry was later overwritten.
  raft::ChangeRefusal refusal = raft::ChangeRefusal::kNone;
  raft::Members members{};  // The configuration after a successful change.
};

}  // namespace kv
