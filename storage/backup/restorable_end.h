// Finds the newest state that a backup can restore, to compare it with the log of a member.
//
// It reads only the newest usable base's manifest and the last segment. For all other objects it
// checks only the size. So a restore may still find damage.
#pragma once

#include <string>

#include "storage/backup/repository.h"

namespace kv::backup {

struct RestorableEnd {
  Point at;
  Term term = 0;               // The term of entry `at`.
  bool complete = false;       // Whether the `head` object confirms that `at` is the last upload.
  std::string ancestors = {};  // A copy of BaseManifest::ancestors.
  uint64_t digest = 0;  // The digest of the state at `at`, or 0 if only a base has the entry.
  EntryClaim base = {};
  absl::Status head = {};  // OK if the backup's `head` object is authentic.
};

// Blocks. Returns DataLoss if no state can be restored. Other errors come from Repository.
absl::StatusOr<RestorableEnd> FindRestorableEnd(const Repository& repository);

}  // namespace kv::backup
