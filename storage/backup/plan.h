// Chooses the objects for a restore: the newest base before the target, and the segments up to it.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "storage/backup/chain.h"
#include "storage/backup/inventory.h"
#include "storage/backup/repository.h"

namespace kv::backup {

// The state to restore. At most one field is set. The default is the newest uploaded state.
struct Target {
  std::optional<absl::Time> time = {};    // The state with all entries appended up to this time.
  std::optional<Revision> revision = {};  // The last state that had this revision.
};

// Parses an RFC 3339 timestamp, or a time relative to `now` such as "10m ago".
std::optional<absl::Time> ParseTargetTime(const std::string& text, absl::Time now);

struct Plan {
  Base base;
  BaseManifest manifest;
  std::vector<Segment> segments;
  Point end;
  RecordedHash hash;  // A state hash recorded between the base and `end`, if there is one.

  uint64_t stored_bytes() const;  // The total size of the objects to download.
};

// Tags the error that Planner::Choose returns if the backup doesn't cover the target.
inline constexpr StatusTag kNotCoveredTag{"kvd/not-covered"};

// Makes restore plans for one backup. Not thread-safe. The functions block.
class Planner {
 public:
  static absl::StatusOr<Planner> Open(const Repository& repository);  // Lists the objects.

  // Takes an inventory and excludes unusable objects from later plans, without adding them to
  // corruption(). If the key is missing, it checks only names and sizes.
  absl::StatusOr<Inventory> Inspect(Index scrub_from = 0);

  const std::optional<BackupHead>& head() const { return head_result_.head; }
  bool has_key() const { return has_key_; }
  const Repository& repository() const { return repository_; }
  std::vector<Chain> Chains() const;
  // Fails if the chains end before the newest upload. The error names the missing objects.
  absl::Status CheckComplete() const;

  // Plans a restore of exactly `target`. If that is impossible, the error lists restorable states.
  absl::StatusOr<Plan> Choose(const Target& target);

  // Tells the planner that reading this base or segment has failed. If the object is corrupt, later
  // plans avoid it. Returns `error`.
  absl::Status Avoid(const std::string& name, absl::Status error);
  // One message for each corrupt object.
  const std::vector<std::string>& corruption() const { return corruption_; }
  // The error for the first corrupt object, tagged with kCorruptObjectTag.
  const absl::Status& first_corruption() const { return first_corruption_; }
  // Messages about the first few unreadable objects that were ignored because they may be forged.
  const std::vector<std::string>& ignored() const { return ignored_; }

 private:
  explicit Planner(const Repository& repository) : repository_(repository) {}

  void IgnoreForged(Index authenticated_through);
  absl::StatusOr<Plan> TryToChoose(const Target& target);
  absl::StatusOr<Point> FindTime(const std::vector<Chain>& chains, absl::Time time);
  absl::StatusOr<Point> FindRevision(const std::vector<Chain>& chains, Revision revision);
  // Returns the segment's last point after `start` that satisfies `is_before`, or `start` if there
  // is none.
  absl::StatusOr<Point> Search(const Segment& segment, Point start,
                               const std::function<bool(const Point&)>& is_before);
  absl::Status CannotRestore(const std::string& why) const;

  Repository repository_;
  Repository::HeadResult head_result_;
  bool has_key_ = false;  // Whether the keyring authenticates the `head` object or a base.
  std::vector<Base> bases_;
  std::vector<Segment> segments_;
  std::vector<std::string> corruption_;
  absl::Status first_corruption_;
  std::vector<std::string> ignored_;
  std::string why_no_base_;  // Set if Inspect has rejected every base.
};

}  // namespace kv::backup
