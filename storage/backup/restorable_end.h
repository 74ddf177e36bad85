// Finds the newest state that a backup can restore, to compare it with a member's log.
//
// It reads only the manifest of the newest usable base (full snapshot) and the last log segment.
// All other objects are checked by size alone, so a restore may still find corruption.
#pragma once

#include <string>

#include "storage/backup/repository.h"

namespace kv::backup {

struct RestorableEnd {
  Point at;
  Term term = 0;               // The term of entry `at`.
  bool complete = false;       // Whether the `head` object confirms that `at` is the last upload.
  std::string ancestors = {};  // The clusters that this one has replaced (KvStore::Ancestors).
  uint64_t digest = 0;         // The state's digest at `at`, or 0 if no segment follows the base.
  EntryClaim base = {};
  absl::Status head = {};  // OK if the backup's `head` object is authentic.
};

// Blocks. Returns DataLoss if no state can be restored. Other errors come from Repository.
absl::StatusOr<RestorableEnd> FindRestorableEnd(const Repository& repository);

}  // namespace kv::backup
