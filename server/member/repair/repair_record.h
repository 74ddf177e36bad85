// RepairRecord persists a member's open corruption findings and the times of its last two repairs.
// An operator may delete the file to reset the repair count, and a corrupt file is treated as
// deleted. kvd then detects any corruption again, except for `diverged`, which no checksum reveals
// and which is therefore also kept in a separate file. The format is in storage/README.md.
#pragma once

#include <string>

#include "absl/time/time.h"
#include "base/status.h"
#include "storage/disk/disk_error.h"

namespace rocksdb {
class Env;
}

namespace kv::repair {

struct RepairRecord {
  DiskErrorReport state_corruption = {};
  DiskErrorReport log_corruption = {};  // Covers the identity file too.
  bool diverged = false;  // The keys differ from the majority's, even if the files are intact.
  // Corruption recurred after two repairs in a day, so automatic repair is suspended.
  bool suspect = false;
  absl::Time last_repair = absl::UnixEpoch();
  absl::Time previous_repair = absl::UnixEpoch();

  bool corrupt() const { return !state_corruption.empty() || !log_corruption.empty(); }
  // Returns a transient finding if there is one, because that takes the longest to confirm.
  const DiskErrorReport& least_certain() const {
    return log_corruption.transient() || state_corruption.empty() ? log_corruption
                                                                  : state_corruption;
  }
  bool unreadable() const { return least_certain().transient(); }
  void CountRepair(absl::Time now);
  void UpdateSuspect(absl::Time now);  // Call it whenever a finding changes.

  // Fails on I/O errors, so that a member can't accidentally forget that it has diverged.
  static absl::StatusOr<RepairRecord> Read(rocksdb::Env* env, const std::string& path);
  absl::Status Write(rocksdb::Env* env, const std::string& path) const;  // Syncs the file.
  friend bool operator==(const RepairRecord&, const RepairRecord&) = default;
};

}  // namespace kv::repair
