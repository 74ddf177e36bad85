// History is what a disk remembers about its damage across restarts: the open findings, and the
// times of its last repairs. An operator may delete the file to reset the count of repairs, and a
// corrupt file counts as deleted. kvd then finds any damage again, except for `diverged`, which no
// checksum shows and which therefore survives in a file of its own. Format: storage/README.md.
#pragma once

#include <string>

#include "absl/time/time.h"
#include "base/status.h"
#include "storage/disk/disk_error.h"

namespace rocksdb {
class Env;
}

namespace kv::repair {

struct History {
  DiskErrorReport state_corruption = {};
  DiskErrorReport log_corruption = {};  // Of the log or the identity.
  bool diverged = false;  // The keys differ from the majority's, even if the files are intact.
  bool suspect = false;   // The damage came after two repairs in a day, so it is not repaired.
  absl::Time last_repair = absl::UnixEpoch();
  absl::Time repair_before = absl::UnixEpoch();

  bool corrupt() const { return !state_corruption.empty() || !log_corruption.empty(); }
  // Returns a transient finding if there is one, because that takes the longest to confirm.
  const DiskErrorReport& least_certain() const {
    return log_corruption.transient() || state_corruption.empty() ? log_corruption
                                                                  : state_corruption;
  }
  bool unreadable() const { return least_certain().transient(); }
  void CountRepair(absl::Time now);
  void UpdateSuspect(
      absl::Time now);  // Call it when `state_corruption` or `log_corruption` changes.

  // Fails only after an I/O error, because a diverged member must not forget that by chance.
  static absl::StatusOr<History> Read(rocksdb::Env* env, const std::string& path);
  absl::Status Write(rocksdb::Env* env, const std::string& path) const;  // Syncs the file.
  friend bool operator==(const History&, const History&) = default;
};

}  // namespace kv::repair
