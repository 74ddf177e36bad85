// A view that caches what its cursors have read, so that it scans each key range only once.
//
// RocksDB's iterator steps over every tombstone that compaction has not dropped yet, and a
// transaction with thousands of range reads could pass the same tombstones each time. The
// transaction's row limit can't prevent that: it must be deterministic, and the number of
// tombstones differs between members. With this cache, a repeated range costs only its live rows.
// The cache never goes stale, because views are immutable.
#pragma once

#include <cstddef>
#include <memory>

#include "storage/db/database.h"

namespace kv {

// Returns a caching view of `data`. The result is not thread-safe. Its cache is cleared when it
// exceeds `bytes_max`. The first few Scan calls bypass the cache, so typical requests have no
// overhead.
std::shared_ptr<const DatabaseView> WithScanCache(std::shared_ptr<const DatabaseView> data,
                                                  size_t bytes_max);

}  // namespace kv
