// Deletes the backup objects that are no longer needed to restore within the retention period.
#pragma once

#include "absl/time/time.h"
#include "storage/backup/inventory.h"

namespace kv::backup {

// The maximum interval between bases while the data is changing. Data expires one base at a time.
absl::Duration BaseInterval(absl::Duration retention);

// Deletes everything except the newest usable base older than `retention`, all later objects, and
// the newest verified base with its verified entries. If the cluster `verifies` its backups, all
// entries after that base are kept too, because later bases may be corrupt; until the first
// verification succeeds, the oldest usable base stands in for the verified one.
//
// The deletion may be interrupted, and several members may run it at once (README.md, "Retention").
// `watched` is how long the caller has known of the newest base, on a monotonic clock. Blocks.
absl::Status DeleteExpired(const Repository& repository, const Inventory& inventory,
                           absl::Duration retention, absl::Time now, absl::Duration watched = {},
                           bool verifies = false);

}  // namespace kv::backup
