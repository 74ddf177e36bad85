// The replicated state machine, to which a Replica applies the log. KvMachine implements it.
//
// It must be deterministic: no clock, no randomness, no iteration order that differs between
// members. Functions are called on the apply loop unless stated otherwise.
#pragma once

#include <functional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/entry.h"
#include "proto/etcd/errors.h"
#include "server/raft/members.h"
#include "server/raft/message.h"
#include "storage/snapshot/snapshot.h"

namespace kv {

// The machine's reply to one command: an error, or the bytes of the response message. After an
// error the command certainly had no effect, unless AppliedWithoutResponse made the error.
struct Reply {
  absl::Status status;
  std::string body;
};
inline Reply Refused(absl::Status status) { return {.status = std::move(status), .body = {}}; }
// For a response of etcd's API. Its header gets only the revision; server/services adds the rest.
template <typename Response>
Reply RepliedAt(int64_t revision, Response response) {
  response.mutable_header()->set_revision(revision);
  return {.status = absl::OkStatus(), .body = response.SerializeAsString()};
}

// The error for a command that took effect, but whose response cannot be sent. Its code is UNKNOWN,
// because clients conclude from codes such as RESOURCE_EXHAUSTED that nothing happened.
inline absl::Status AppliedWithoutResponse(std::string_view why) {
  return absl::UnknownError("the request was applied, but " + std::string(why));
}

// The error for a request that a damaged member cannot serve. Clients may try another member.
inline absl::Status DamagedMemberError() { return ToStatus(api::Error::kDamagedMember); }

struct Committed {
  EntryPtr entry;
  bool wants_reply = false;  // False: no caller on this member waits for the reply.
};

class StateMachine {
 public:
  virtual ~StateMachine() = default;

  // Applies the first entries of `run` in order, as one atomic batch with the new applied position.
  // Returns a Reply for each applied entry, at least one; empty where none was wanted. The machine
  // stops early if the batch would take too much memory. All members refuse a malformed command
  // alike. Ends the process if a write fails, or if the cluster needs a newer build. Returns no
  // Reply only if the machine is stalled.
  virtual std::vector<Reply> Apply(std::span<const Committed> run) = 0;

  // Any thread. Adopt makes the machine sound again.
  virtual raft::Health health() const = 0;
  // Returns the error for the client if the command would stall this machine now. Changes nothing.
  virtual absl::Status DryRun(std::string_view command) = 0;

  // Returns an error if no member should append this command. The leader asks before it appends a
  // command that another member forwarded, because that member may have a defect or run another
  // release. Checks the format only, not the state. Any thread.
  virtual absl::Status CheckCommand(std::string_view command) const = 0;

  virtual Position applied() const = 0;  // Any thread.
  // The position up to which the state survives a power loss. The log may drop entries through it.
  // Any thread.
  virtual absl::StatusOr<Position> Durable() const = 0;
  virtual uint64_t data_bytes() const = 0;    // Any thread. Never waits for the disk.
  virtual raft::Members members() const = 0;  // As of applied(). Any thread.
  virtual absl::Status
  Flush() = 0;  // Any thread. Advances Durable(). DataLoss: the state is damaged.
  // Writes a snapshot to the new directory `path`, at a position >= applied() at the call. Any
  // thread.
  virtual absl::StatusOr<Snapshot> Take(const std::string& path) = 0;
  // Replaces the state by the verified snapshot, durably. Takes over its directory.
  virtual absl::Status Adopt(const Snapshot& snapshot) = 0;
};

}  // namespace kv
