// Deletes the backup objects that are no longer needed to restore within the retention period.
#pragma once

#include "absl/time/time.h"
#include "storage/backup/inventory.h"

namespace kv::backup {

// The maximum interval between bases (full snapshots) while the data is changing. Old data expires
// in steps of this size.
absl::Duration BaseInterval(absl::Duration retention);

// Deletes expired objects. It keeps the newest usable base older than `retention` and all later
// objects, as well as the newest verified base and its verified entries. Set `verifies` if the
// cluster verifies its backups: all entries after the verified base are then kept, because later
// bases may be corrupt. Until a verification succeeds, the oldest usable base counts as verified.
//
// The deletion may be interrupted, and several members may run it at once (README.md, "Retention").
// `watched` is how long the caller has known of the newest base, on a monotonic clock. Blocks.
absl::Status DeleteExpired(const Repository& repository, const Inventory& inventory,
                           absl::Duration retention, absl::Time now, absl::Duration watched = {},
                           bool verifies = false);

}  // namespace kv::backup
