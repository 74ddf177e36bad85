// Value types shared by the Raft core and storage: indexes, terms, log entries and log updates.
//
// This header depends only on the standard library. server/raft includes just four kvd headers
// from outside its folder: this one, base/bytes.h, base/check.h and base/coverage.h.
#pragma once

#include <compare>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace kv {

using Index = uint64_t;  // The number of a log entry. It starts at 1; 0 means "before the first".
using Term = uint64_t;   // Raft's logical clock. It starts at 1; 0 means "before the first term".
using MemberId = uint64_t;  // A member id is random, never 0, and never reused within a cluster.

// Identifies a log entry. If two logs have an entry with the same position, they are identical up
// to that entry (Log Matching, Ongaro §3.5).
struct Position {
  Index index = 0;
  Term term = 0;
  friend auto operator<=>(const Position&, const Position&) = default;
};

// Whether a log that ends at `last` is more up-to-date (in Raft's sense) than a log that ends at
// `other`.
inline bool IsNewer(Position last, Position other) {
  return last.term != other.term ? last.term > other.term : last.index > other.index;
}

// Raft's persistent state (Ongaro §3.4): a member makes it durable before it responds. Term and
// vote are always written together.
struct HardState {
  Term term = 0;
  MemberId vote = 0;  // The candidate that got the vote in this term, or 0 if none did.
  friend bool operator==(const HardState&, const HardState&) = default;
};

enum class EntryKind : uint8_t {
  kEmpty = 0,    // The first entry of a new leader (Ongaro §6.4). Applying it does nothing.
  kCommand = 1,  // A command for the state machine (proto/internal/command.proto).
  kMembers = 2,  // A complete cluster configuration, encoded by server/raft/members.cc.
};

struct Entry {
  Index index = 0;
  Term term = 0;
  EntryKind kind = EntryKind::kEmpty;
  std::string data;
  // The checksum of the fields above. The leader that appends the entry computes it once. Every
  // member checks it after reading the entry from the network or the disk.
  uint32_t checksum = 0;

  Position position() const { return {.index = index, .term = term}; }
  friend bool operator==(const Entry&, const Entry&) = default;
};
using EntryPtr = std::shared_ptr<const Entry>;

// Creates an entry and computes its checksum.
EntryPtr MakeEntry(Index index, Term term, EntryKind kind, std::string data);

// CRC32C over index, term, kind and data, in this order. Integers are little-endian.
uint32_t EntryChecksum(const Entry& entry);
inline bool HasValidChecksum(const Entry& entry) { return entry.checksum == EntryChecksum(entry); }

// CRC32C (Castagnoli) of `bytes`. `seed` is the checksum of the bytes before them.
uint32_t Crc32c(std::string_view bytes, uint32_t seed = 0);

// An atomic change of the durable log. The parts are applied in this order: hard state, reset,
// entries.
struct LogUpdate {
  std::optional<HardState> hard_state;
  std::optional<Position> reset;  // Deletes all entries. The log then begins after this position.
  std::vector<EntryPtr> entries;  // Replaces the log from entries.front()->index on.

  bool empty() const { return !hard_state && !reset && entries.empty(); }
};

}  // namespace kv
