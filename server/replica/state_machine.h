// The replicated state machine, to which a Replica applies the log. KvStateMachine implements it.
//
// It must be deterministic: no clock, no randomness, no iteration order that differs between
// members. Functions are called on the apply loop unless stated otherwise.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/entry.h"
#include "base/status_tag.h"
#include "proto/error_details.h"
#include "proto/etcd/errors.h"
#include "server/raft/members.h"
#include "server/raft/message.h"
#include "storage/snapshot/snapshot.h"

namespace kv {

// The state machine's reply to one command: an error or a serialized response. After an error the
// command certainly had no effect, unless the error came from AppliedWithoutResponse.
struct Reply {
  Reply() = default;
  // Implicit, so that RETURN_IF_ERROR can reject a command.
  Reply(absl::Status error) : status(std::move(error)) {}  // NOLINT(google-explicit-constructor)
  explicit Reply(std::string response) : body(std::move(response)) {}

  absl::Status status;
  std::string body;
};
// Builds a reply from an etcd response. Sets only the revision in its header; server/api/services
// fills in the rest.
template <typename Response>
Reply ReplyWithRevision(int64_t revision, Response response) {
  response.mutable_header()->set_revision(revision);
  return Reply(response.SerializeAsString());
}

// The error for a command that took effect, but whose response cannot be sent. Its code is UNKNOWN,
// because clients conclude from codes such as RESOURCE_EXHAUSTED that nothing happened.
inline absl::Status AppliedWithoutResponse(std::string_view why) {
  return WithReason(ErrorDetails::REASON_RESPONSE_LOST,
                    absl::UnknownError("the request was applied, but " + std::string(why)));
}

// The error for a request that a corrupt member cannot serve. Clients may try another member.
inline absl::Status CorruptMemberError() {
  return kTryAnotherMemberTag.AddTo(ToStatus(api::Error::kCorruptMember));
}

// From this cluster version on, a member may apply committed entries before its own log has synced
// them. At version 1, a stored state that is ahead of its log means that the log is corrupt.
inline constexpr uint32_t kApplyAheadVersion = 2;

struct Committed {
  EntryPtr entry;
  bool wants_reply = false;  // Whether a request on this member waits for the reply.
};

class StateMachine {
 public:
  virtual ~StateMachine() = default;

  // Applies a prefix of `run` in order, and stores the new applied position atomically with the
  // changes. Returns one Reply per applied entry, which is filled in only if `wants_reply` is set.
  // The prefix is limited by memory use, and is empty only if the state machine is stalled. All
  // members reject a malformed command identically. Exits the process if a write fails or the
  // cluster needs a newer build.
  virtual std::vector<Reply> Apply(std::span<const Committed> run) = 0;

  // Whether the state is corrupt or stalled. InstallSnapshot makes it healthy again. Thread-safe.
  virtual raft::Health health() const = 0;
  // Returns an error if applying `command` now would read corrupt data. Changes nothing.
  virtual absl::Status DryRun(std::string_view command) = 0;

  // Validates the format of a command, without reading the state. The leader calls it before
  // appending a forwarded command, because the sender may be faulty or run another release.
  // Thread-safe.
  virtual absl::Status CheckCommand(std::string_view command) const = 0;

  virtual Position applied() const = 0;  // Thread-safe.
  // The index of the entry that Apply is executing, or 0. Thread-safe.
  virtual Index applying() const { return 0; }
  // The cluster version at applied(). Only a command can raise it. Thread-safe.
  virtual uint32_t cluster_version() const = 0;
  // The position up to which the state survives a power loss. The log may drop entries through it.
  // Thread-safe.
  virtual absl::StatusOr<Position> Durable() const = 0;
  virtual uint64_t data_bytes() const = 0;     // Thread-safe. Never waits for the disk.
  virtual raft::Members members() const = 0;   // The configuration at applied(). Thread-safe.
  virtual uint64_t keys() const { return 0; }  // Thread-safe. Never waits for the disk.
  // Loads what reads of these keys will need into the CPU cache. Thread-safe.
  virtual void Prefetch(std::span<const std::string_view> /*keys*/) const {}
  // About how much disk space Flush would need. Thread-safe. Never waits for the disk.
  virtual uint64_t unflushed_bytes() const { return 0; }
  // Advances Durable(). Returns DataLoss if the state is corrupt. Thread-safe.
  virtual absl::Status Flush() = 0;
  // Writes a snapshot at applied() or a later position to the new directory `path`. Thread-safe.
  virtual absl::StatusOr<Snapshot> CreateSnapshot(const std::string& path) = 0;
  // Durably replaces the state with the verified snapshot, and takes ownership of its directory.
  virtual absl::Status InstallSnapshot(const Snapshot& snapshot) = 0;
};

}  // namespace kv
