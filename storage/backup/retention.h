// Deletes the objects of a backup that no restore within the retention needs.
#pragma once

#include "absl/time/time.h"
#include "storage/backup/inventory.h"

namespace kv::backup {

// The longest time between two bases of a cluster that changes. Data expires base by base.
absl::Duration BaseInterval(absl::Duration retention);

// Keeps the newest usable base that is older than `retention`, and everything after it. Also keeps
// the newest verified base with the entries that were verified. If the cluster `verifies`, all
// later entries stay too, because the later bases may be damaged. Until a verification succeeds,
// the oldest usable base then counts as the verified one.
//
// The deletion may be interrupted, and several members may run it at once (README.md, "Retention").
// `watched` is how long the caller has known the newest base, by a monotonic clock. Blocks.
absl::Status DeleteExpired(const Repository& repository, const Inventory& inventory,
                           absl::Duration retention, absl::Time now, absl::Duration watched = {},
                           bool verifies = false);

}  // namespace kv::backup
