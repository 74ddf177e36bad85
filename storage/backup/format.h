// The objects of a continuous backup, with their names and encodings (see README.md). An object's
// name says which log entries it covers, so a listing is enough to see what can be restored.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/time/time.h"
#include "base/entry.h"
#include "storage/mvcc/keys.h"
#include "storage/mvcc/lineage.h"
#include "storage/mvcc/restore_record.h"
#include "storage/snapshot/snapshot.h"

namespace kv::backup {

inline constexpr char kHeadObject[] = "head";
inline constexpr char kBasesFolder[] = "bases/";
inline constexpr char kFilesFolder[] = "files/";
inline constexpr char kLogFolder[] = "log/";
inline constexpr char kVerifiedFolder[] = "verified/";

// The state of the cluster after one log entry.
struct Point {
  Index index = 0;
  Revision revision = 0;
  // The leader's timestamp on this entry or, if the entry is not a command, on the last command
  // before it. Stored in milliseconds.
  absl::Time time = absl::UnixEpoch();
  friend bool operator==(const Point&, const Point&) = default;
};
std::string TimeText(absl::Time time);      // Formats the time as RFC 3339, in UTC.
std::string PointText(const Point& point);  // Example: "revision 7 (2026-01-31T12:00:00.500Z)".

std::string NumberName(uint64_t number);  // Pads to 16 digits, so that names sort as numbers.
std::optional<uint64_t> LeadingNumber(std::string_view name);

// For Base, Segment and Verification, Name() and Parse() use the object name including its folder.

// A base backup: a full copy of the state. The stored object contains a BaseManifest.
struct Base {
  uint64_t serial = 0;  // One more than the highest serial that the uploader saw in the store.
  Point at;
  absl::Time created = at.time;  // Used for retention. May be much later than at.time.

  std::string Name() const;
  static std::optional<Base> Parse(std::string_view name);
};

// The log entries in (from, to]. Segments may overlap. Timestamps never decrease within a segment.
// To keep that true when the clock went back between `from` and the first entry, from.time is then
// set to the first entry's timestamp.
struct Segment {
  Point from;
  Point to;
  uint64_t stored_bytes = 0;

  std::string Name() const;
  static std::optional<Segment> Parse(std::string_view name);
};

// Records that a base and the entries up to `through` were restored and found correct.
struct Verification {
  uint64_t serial = 0;  // The serial of the base.
  Index base = 0;       // The log index of the base.
  Index through = 0;
  absl::Time time = absl::UnixEpoch();

  bool IsOf(const Base& other) const { return serial == other.serial && base == other.at.index; }
  std::string Name() const;
  static std::optional<Verification> Parse(std::string_view name);
};

// The cluster's View::HashState after the entry `index`. The index is 0 if no hash is recorded.
struct RecordedHash {
  Index index = 0;
  uint32_t value = 0;
  friend bool operator==(const RecordedHash&, const RecordedHash&) = default;
};

// How a cluster relates to the other clusters under the same backup URL. succession.h uses this to
// work out which cluster has replaced which.
struct Relations {
  static constexpr size_t kSeenMax = 64;

  // The clusters whose data this one was restored from, if any (RestoreRecord::sources).
  std::vector<SourceCluster> sources = {};
  // The other clusters whose backups existed while this cluster had a leader.
  std::vector<uint64_t> seen = {};
  // A hash of the last --restore-from setting that a leader ran with, or 0 if there was none.
  uint64_t restore_setting = 0;
  friend bool operator==(const Relations&, const Relations&) = default;
};

// The backup's `head` object, which records where the backup ends. It is written after the objects
// it describes, so it never runs ahead of them. It can move backwards, though, if a delayed write
// overwrites a newer version.
struct BackupHead {
  MemberId uploader = 0;
  // The last uploaded entry. The uploader advances last.time even while there are no new entries.
  Point last;
  uint64_t digest = 0;  // The digest of the state at `last`.
  // The newest gap: the uploader did not have the entries in (gap_after, gap_through].
  Index gap_after = 0;
  Index gap_through = 0;
  // The newest restorable state. Its index is 0 if nothing can be restored. It lags behind `last`
  // while the backup is waiting for a new base, for example after a gap.
  Point restorable;
  RecordedHash hash;
  absl::Time verified = absl::UnixEpoch();
  // Identifies the history that led to `last`, to detect forks (Lineage::LandmarkAt).
  uint64_t landmark = 0;
  Point first = {};  // All states from here through `restorable` can be restored.
  // The retention period requires every state from this log index on to be restorable.
  Index promised = 0;
  // Names of objects that look fine in a listing but were found corrupt. May be incomplete.
  std::vector<std::string> corrupt = {};
  std::optional<Relations> relations = {};  // Unset if written before kvd 0.4.0.

  bool HasRetentionGap() const { return first.index > promised; }
  std::string Encode() const;
  static std::optional<BackupHead> Decode(std::string_view bytes);
  friend bool operator==(const BackupHead&, const BackupHead&) = default;
};

struct BaseManifest {
  SnapshotManifest snapshot;
  std::vector<std::string> objects;  // For each file of `snapshot`, its name in kFilesFolder.
  uint32_t hash = 0;                 // The result of View::HashState.
  std::string key_id;                // The id of the key that encrypts the manifest and its files.
  std::string ancestors = {};        // The clusters that this one replaced (KvStore::Ancestors).
  uint64_t landmark = 0;             // Used to detect forks (Lineage::LandmarkAt).

  std::string Encode() const;
  static std::optional<BaseManifest> Decode(std::string_view bytes);
};

// A log entry in a segment, with the result of applying it. It does not own `data`.
struct LoggedEntry {
  Point at;
  uint64_t digest = 0;
  Term term = 0;
  EntryKind kind = EntryKind::kEmpty;
  std::string_view data;
};
void AppendEntry(const LoggedEntry& entry, std::string& bytes);
// Removes the first entry from `bytes`. Returns nullopt at the end, or if the entry is malformed.
std::optional<LoggedEntry> TakeEntry(std::string_view& bytes);

}  // namespace kv::backup
