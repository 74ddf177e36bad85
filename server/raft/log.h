// The in-memory part of the Raft log. It tracks which entries are durable and which configuration
// is in effect.
//
// The log is contiguous, starts after `base`, and goes to disk in numbered writes (WriteId). If
// entries are overwritten while their write is in flight, that write stops counting for those
// indexes, so its completion never makes the replacements look durable. Truncating a configuration
// entry restores the previous configuration (§4.1).
//
// The class contains no protocol logic. Misuse aborts the process (KV_CHECK).
#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <vector>

#include "base/entry.h"
#include "server/raft/members.h"

namespace kv::raft {

using WriteId = uint64_t;

class Log {
 public:
  // Creates the log as loaded from disk, so all entries are durable.
  Log(Position base, Members base_members, std::vector<EntryPtr> entries);

  Position base() const { return base_; }
  Index last_index() const { return base_.index + slots_.size(); }
  Position last() const;
  Index stable() const { return stable_; }  // Entries are durable through this index.
  // Returns nullopt before the base or past the end, so that an unknown term never matches.
  std::optional<Term> TermAt(Index index) const;
  bool Contains(Position position) const { return TermAt(position.index) == position.term; }
  const EntryPtr& At(Index index) const;
  // Returns a prefix of the entries (after, last]: as many as fit in `bytes_max`, but at least one.
  std::vector<EntryPtr> Slice(Index after, Index last, uint64_t bytes_max) const;
  // Returns the last position with an index <= `index` and a term <= `term`, or the base if there
  // is none. This is where two conflicting logs may still agree, so the leader can backtrack a
  // whole term at a time (§3.5).
  Position LastAtMost(Index index, Term term) const;

  uint64_t bytes() const {  // Memory used by all entries.
    return slots_.empty() ? 0 : slots_.back().bytes_through - base_bytes_;
  }
  uint64_t BytesIn(Index after, Index through) const;  // Memory used by entries (after, through].
  // Returns the last index of the shortest prefix that uses at least `bytes` of memory.
  Index EndOfPrefix(uint64_t bytes) const;

  const Members& members() const;  // The newest configuration in the log.
  Index members_index() const;     // The log index of members(). It may be before the base.
  const Members* previous_members() const;      // The configuration before members(), or null.
  const Members& MembersAt(Index index) const;  // The configuration at `index` >= base.
  uint64_t members_version() const { return members_version_; }  // Grows when members() changes.

  void Append(EntryPtr entry);                 // `entry` must follow the last one.
  void TruncateFrom(Index index);              // Removes `index` and everything after it.
  void Reset(Position base, Members members);  // Restarts the log after a snapshot at `base`.
  void SetBaseMembers(Members members);        // Sets the configuration at base(), after a repair.
  void DropThrough(Index index);               // Removes a durable prefix.

  // Whether there are changes that TakeUnwritten has not returned yet.
  bool HasUnwritten() const { return reset_unwritten_ || unwritten_ <= last_index(); }
  bool IsSettled() const { return !HasUnwritten() && in_flight_.empty(); }
  // Whether the log on disk may still be the one from before the last Reset.
  bool IsResetPending() const { return reset_unwritten_ || reset_write_ != 0; }
  size_t WritesBeyond(Index index) const;  // Counts in-flight writes with entries after `index`.
  LogUpdate TakeUnwritten(WriteId id);
  // Records that write `id` and all earlier ones are durable.
  void Persisted(WriteId id);

  void CheckInvariants() const;

 private:
  struct Slot {
    EntryPtr entry;
    uint64_t bytes_through = 0;  // The running total of entry sizes, including this entry.
  };
  struct InFlight {
    WriteId id = 0;
    Index last = 0;  // The last index that the write makes durable. Overwriting entries lowers it.
  };
  struct Configuration {
    Index index = 0;
    Members members;
  };

  uint64_t BytesThrough(Index index) const;

  Position base_;
  uint64_t base_bytes_ = 0;
  std::deque<Slot> slots_;
  std::vector<Configuration> configurations_;  // Oldest first, starting with the one at the base.
  uint64_t members_version_ = 1;
  Index stable_ = 0;     // Invariant: base_.index <= stable_ < unwritten_.
  Index unwritten_ = 1;  // The first index that no write contains. Invariant: <= last_index() + 1.
  bool reset_unwritten_ = false;
  WriteId reset_write_ = 0;  // The write in flight that contains the last reset, or 0.
  std::deque<InFlight> in_flight_;
};

// Returns the memory that an entry uses. All byte limits of the log count entries by this size.
uint64_t EntryBytes(const Entry& entry);

// Returns the configuration in a kMembers entry. Aborts if it cannot be decoded.
Members MembersOf(const Entry& entry);

}  // namespace kv::raft
