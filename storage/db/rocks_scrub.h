// Implements ScrubPass (database.h) for RocksDB.
#pragma once

#include <memory>

#include "storage/db/database.h"
#include "storage/db/open_database.h"

namespace kv {

// The pass reads the files that are live now through `env`. It doesn't keep `open` alive.
std::unique_ptr<ScrubPass> NewRocksScrub(const std::shared_ptr<OpenDatabase>& open,
                                         rocksdb::Env* env);

}  // namespace kv
