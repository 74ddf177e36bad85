// Chooses the objects for a restore: the newest base before the target, and the segments up to it.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "storage/backup/chain.h"
#include "storage/backup/inventory.h"
#include "storage/backup/repository.h"

namespace kv::backup {

// The state to restore. At most one field is set. None: the newest state that was uploaded.
struct Target {
  std::optional<absl::Time> time = {};    // With the entries that were appended until then.
  std::optional<Revision> revision = {};  // The last state that had this revision.
};

// Reads RFC 3339, or a duration before `now`, such as "10m ago".
std::optional<absl::Time> ParseTargetTime(const std::string& text, absl::Time now);

struct Plan {
  Base base;
  BaseManifest manifest;
  std::vector<Segment> segments;
  Point end;
  RecordedHash hash;  // Between the base and `end`, if the archive has one.

  uint64_t stored_bytes() const;  // Of the objects to download.
};

// Not thread-safe. Its functions block.
class Planner {
 public:
  static absl::StatusOr<Planner> Open(const Repository& repository);  // Lists the objects.

  // Leaves out the objects that an inventory finds unusable. They do not count as
  // damage(). Without the key, it goes by names and sizes.
  absl::StatusOr<Inventory> Inspect(Index scrub_from = 0);

  const std::optional<BackupHead>& head() const { return found_.head; }
  bool has_key() const { return has_key_; }
  const Repository& repository() const { return repository_; }
  std::vector<Chain> Chains() const;
  // Fails if the chains end before the newest upload. The error names the missing objects.
  absl::Status CheckComplete() const;

  // Never chooses another state than the target: an error says which ones can be restored instead.
  absl::StatusOr<Plan> Choose(const Target& target);

  // Tells the planner that reading this base or segment has failed. If the object is damaged, later
  // plans do without it. Returns `error`.
  absl::Status Avoid(const std::string& name, absl::Status error);
  const std::vector<std::string>& damage() const { return damage_; }  // A sentence for each.
  // The same for the first unreadable objects that no state of an authentic head needs.
  const std::vector<std::string>& ignored() const { return ignored_; }

 private:
  explicit Planner(const Repository& repository) : repository_(repository) {}

  void IgnoreForged(Index vouched);
  absl::StatusOr<Plan> TryToChoose(const Target& target);
  absl::StatusOr<Point> FindTime(const std::vector<Chain>& chains, absl::Time time);
  absl::StatusOr<Point> FindRevision(const std::vector<Chain>& chains, Revision revision);
  // The last point from `start` on in the segment that `is_before` the target.
  absl::StatusOr<Point> Search(const Segment& segment, Point start,
                               const std::function<bool(const Point&)>& is_before);
  absl::Status Refuse(const std::string& why) const;

  Repository repository_;
  Repository::FoundHead found_;
  bool has_key_ = false;  // The keys open the head or a base.
  std::vector<Base> bases_;
  std::vector<Segment> segments_;
  std::vector<std::string> damage_;
  std::vector<std::string> ignored_;
};

}  // namespace kv::backup
