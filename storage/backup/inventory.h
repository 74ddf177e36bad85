// The inventory of a backup: its objects, and which of them a restore can use.
//
// Anyone with access to the store can forge a name, so the inventory authenticates every manifest
// and verification, and every segment that doesn't line up with its neighbors. For other objects it
// checks only the size, except that it rereads the files and segments in BackupHead::corrupt.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "storage/backup/repository.h"

namespace kv::backup {

struct Inventory {
  std::vector<Base> listed_bases;
  Repository::Files files;
  // `bases`, `segments` and `verifications` contain only usable objects, sorted by name.
  std::vector<Base> bases;
  std::vector<Segment> segments;
  std::vector<Verification> verifications;
  BaseManifest newest;  // The manifest of the last usable base.

  std::vector<std::string> corruption;  // A message for each of the first few unusable objects.
  std::vector<std::string> corrupt;     // Object names to store in BackupHead::corrupt.
  Index scrub_next = UINT64_MAX;        // The next value of InventoryOptions::scrub_from.
};

struct InventoryOptions {
  BackupHead head;
  // The log index at which scrubbing resumes. To find silent corruption, each inventory reads up to
  // 128 segments or 32 MiB, going backwards from this index.
  Index scrub_from = 0;
  // If true, objects that are encrypted with an unknown key count as usable.
  bool without_key = false;
  // Called for each base and each log entry that was read.
  std::function<void(const EntryClaim&)> visit = [](const EntryClaim&) {};
};

absl::StatusOr<Inventory> TakeInventory(const Repository& repository,
                                        const InventoryOptions& options);  // Blocks.

}  // namespace kv::backup
