// A view that remembers what its cursors have found, so that it scans each part of a table once.
//
// RocksDB's iterator steps over every deleted row that no compaction has dropped yet. A transaction
// can have thousands of ranges, and each would pass the same tombstones again. A limit cannot count
// them, because they differ between members. With this view, a repeated range costs only its live
// rows. Nothing in it becomes stale, because a view never changes.
#pragma once

#include <cstddef>
#include <memory>

#include "storage/db/database.h"

namespace kv {

// The result reads the same as `data`, but is not thread-safe. It forgets all rows whenever they
// take more than `bytes_max`. The first few calls of Scan bypass it, which covers usual requests.
std::shared_ptr<const DatabaseView> WithScanCache(std::shared_ptr<const DatabaseView> data,
                                                  size_t bytes_max);

}  // namespace kv
