// The inventory of an archive: its objects, and which of them a restore can use.
//
// Anybody with access to the store can create a name. So it authenticates each manifest and each
// verification, and each segment that does not exactly join its neighbours. Of other segments and
// of files it checks the size. It reads those again that the head calls damaged.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "storage/backup/repository.h"

namespace kv::backup {

struct Inventory {
  std::vector<Base> listed_bases;
  Repository::Files files;
  // The next three have only usable objects, in the order of their names.
  std::vector<Base> bases;
  std::vector<Segment> segments;
  std::vector<Verification> verifications;
  BaseManifest newest;  // The manifest of the last usable base.

  std::vector<std::string> damage;   // A sentence for each of the first unusable objects.
  std::vector<std::string> damaged;  // The new value of BackupHead::damaged.
  Index scrub_next = UINT64_MAX;     // The next value of InventoryOptions::scrub_from.
};

struct InventoryOptions {
  BackupHead head;
  // Also reads up to 128 segments or 32 MiB, backwards from this entry.
  Index scrub_from = 0;
  bool without_key = false;  // Encrypted objects count as usable.
  // Is called for each base and each log entry that was read.
  std::function<void(const EntryClaim&)> visit = [](const EntryClaim&) {};
};

absl::StatusOr<Inventory> TakeInventory(const Repository& repository,
                                        const InventoryOptions& options);  // Blocks.

}  // namespace kv::backup
