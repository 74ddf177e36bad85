// The durable Raft log: the hard state, the entries, and the positions that startup needs.
//
// Not thread-safe: construct it and call Load before the event loops start, then use it only on the
// log loop. If Commit fails, the caller must terminate the process, because the file contents are
// unknown after a failed sync. An update that would leave a gap, lower the term or change a vote is
// a bug, and aborts the process before anything is written. Format: storage/README.md.
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/entry.h"
#include "storage/db/database.h"

namespace kv {

class LogStore {
 public:
  // The verified log: entries are contiguous, terms never decrease, and checksums match.
  // `installing` is the position of the last snapshot whose installation began. Startup uses it
  // only if the state machine is at exactly that position (storage/README.md, "Restart after a
  // crash").
  struct Contents {
    HardState hard_state;
    Position base;  // The log begins after this position.
    std::vector<EntryPtr> entries;
    std::optional<Position> installing;
    std::string base_members = {};  // What SetBaseMembers stored for `base`, or empty.

    Position last() const { return entries.empty() ? base : entries.back()->position(); }
    // Whether the log has an entry, or its base, at exactly this position.
    bool Holds(Position position) const;
    bool empty() const { return hard_state == HardState{} && last() == Position{} && !installing; }
  };

  // `database` must have a write-ahead log.
  explicit LogStore(std::unique_ptr<Database> database);

  // Reads and verifies the log. Call it once, first. An error names the corrupt record.
  absl::StatusOr<Contents> Load();

  // Applies the updates in order, as one atomic batch with one sync.
  absl::Status Commit(std::span<const LogUpdate> updates);

  // Deletes the entries up to and including `position`, which becomes the base. The write is not
  // synced, so the entries may reappear after a power loss, which is harmless.
  absl::Status DropThrough(Position position);

  // Records durably that the snapshot at `position` is about to replace the state.
  absl::Status BeginInstalling(Position position);

  // Records the encoded membership as of `base`, so that a member that loses its state machine's
  // data can still run for election. The write is not synced. Load ignores the record if the log's
  // base is different.
  absl::Status SetBaseMembers(Position base, std::string_view members);

  // Any thread may use the database to verify its files' checksums.
  const Database& database() const { return *database_; }

  // Frees the database's write buffers. Call it when the log is idle. Thread-safe.
  absl::Status ReleaseBuffers() { return database_->ReleaseBuffers(); }

  // Returns a job that erases dropped entries from the files on disk. Another thread may run it.
  std::unique_ptr<PurgePass> Purge() { return database_->Purge(); }

  // The durable content, as of Load or the last Commit.
  const HardState& hard_state() const { return hard_state_; }
  Position base() const { return base_; }
  Position last() const { return last_; }
  DatabaseMemory Memory() const { return database_->Memory(); }  // Thread-safe.

 private:
  // A pending write batch, and the state that the log will have once it is written.
  struct Draft;
  void Reset(Draft& draft, Position position) const;
  void Append(Draft& draft, std::span<const EntryPtr> entries) const;
  absl::Status Write(Draft draft, Sync sync);

  const std::unique_ptr<Database> database_;
  WriteSet spare_;  // An empty set whose memory the next Commit reuses.
  bool loaded_ = false;
  bool formatted_ = false;  // Whether the format record is on disk.
  HardState hard_state_;
  Position base_;
  Position last_;
};

}  // namespace kv
