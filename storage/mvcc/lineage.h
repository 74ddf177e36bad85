// Detects whether two copies of a Raft log have diverged. The lineage is the state machine's digest
// (a running checksum of the applied entries) at each point where the log could have forked.
//
// A cluster started from cloned disks has the same IDs as the original, so IDs can't detect a fork.
// However, the clone must hold an election before it can write, and its next command has a
// different timestamp and therefore a different digest. Lineage records each entry from an election
// through the next command as a "landmark". If two logs have the same last landmark before an
// entry, they agree up to that entry. The newest landmarks are kept in the state, so they outlive
// the log.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/entry.h"
#include "base/timeline_id.h"

namespace kv {

class View;

inline constexpr std::string_view kLineageRow = "lineage";

// What a backup recorded about one log entry. 0 means that a field is unknown.
struct EntryClaim {
  Index index = 0;
  Term term = 0;
  uint64_t digest = 0;
  uint64_t landmark = 0;  // The result of Lineage::LandmarkAt for `index`.
};

class Lineage {
 public:
  // Loads the lineage. Drops stale landmarks, such as those that a restore copied from its source.
  static absl::StatusOr<Lineage> Read(const View& view);
  std::string Encode() const;

  // Advances to the next entry, and returns whether it is a landmark. `force` makes it one.
  bool Advance(const Entry& entry, uint64_t digest, bool force);

  // Returns the digest of the last landmark at or before `index`, or 0 if it is unknown.
  uint64_t LandmarkAt(Index index) const;

  enum class Match { kSame, kDiverged, kNotAppliedYet, kUnknown };
  // Checks whether the entry that `claim` describes belongs to this state's history.
  Match Compare(const EntryClaim& claim) const;

 private:
  struct Landmark {
    Position at;
    uint64_t digest = 0;
    bool is_command = false;
  };
  const Landmark* Find(Index index) const;

  std::vector<Landmark> landmarks_;
  Position applied_;
  uint64_t digest_ = 0;
};

}  // namespace kv
