// Deletes the objects of an archive that no restore within the retention needs.
#pragma once

#include <vector>

#include "absl/time/time.h"
#include "storage/archive/archive.h"

namespace kv::archive {

// The longest time between two bases of a cluster that changes. Data expires base by base.
absl::Duration BaseInterval(absl::Duration retention);

// The objects of an archive, except its segments and its head.
struct Inventory {
  std::vector<Verification> verifications;
  std::vector<Base> bases;
  Archive::Files files;
};
absl::StatusOr<Inventory> ListInventory(const Archive& archive);  // Blocks.

// Keeps the newest complete base that is older than `retention`, and everything after it. Also
// keeps what the newest verification has restored. It may be interrupted at any point, and several
// members may run it at once (README.md, "Retention"). The caller has known the newest base for
// `watched`, by a clock that does not jump. Blocks.
absl::Status DeleteExpired(const Archive& archive, const Inventory& inventory,
                           absl::Duration retention, absl::Time now, absl::Duration watched = {});

}  // namespace kv::archive
