// The lineage of a state: the digests at the log entries where its history may have forked.
//
// A cloned disk has the original's ids. But it needs an election before it can write, and its next
// command has a different timestamp, hence a different digest. So the entries from an election
// through the next command are recorded as "landmarks". Two logs with the same last landmark before
// an entry agree up to that entry. The state stores the newest landmarks, so they outlast the log.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "base/entry.h"

namespace kv {

class View;

inline constexpr std::string_view kLineageRow = "lineage";

// Each history of a cluster has its own backup, a timeline. Timeline 0 has the id of the cluster.
// The ids of later timelines differ from it in the first four hexadecimal digits.
inline uint64_t TimelineId(uint64_t cluster_id, uint64_t number) {
  return cluster_id ^ (number << 48);
}
inline uint64_t TimelineNumber(uint64_t cluster_id, uint64_t id) { return (cluster_id ^ id) >> 48; }
inline bool IsSameCluster(uint64_t id, uint64_t other_id) { return (id ^ other_id) << 16 == 0; }

// What a backup says about one log entry. A field that is 0 is not known.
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

  // Advances to the next entry, and returns whether that is a landmark. `force` makes it one.
  bool Advance(const Entry& entry, uint64_t digest, bool force);

  // The digest of the last landmark up to this entry, or 0 if that is not known.
  uint64_t LandmarkAt(Index index) const;

  enum class Match { kSame, kDiverged, kNotAppliedYet, kUnknown };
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
