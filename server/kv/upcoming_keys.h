// Finds the keys that committed commands will look up, so that they can be loaded in advance.
#pragma once

#include <span>

#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// Loads the cached records that the puts in `run` replace into the CPU cache. Those cache misses
// are most of the cost of a put.
void PrefetchCachedKeys(const Batch& batch, std::span<const Committed> run);

// Adds the single keys that the commands in `run` compare, put, delete or get. Ranges are left out,
// because RocksDB already reads ahead during a scan.
void AddUpcomingKeys(std::span<const Committed> run, ReadAhead& ahead);

}  // namespace kv
