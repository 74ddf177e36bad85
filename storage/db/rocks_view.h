// Implements DatabaseView and Cursor (database.h) for RocksDB.
#pragma once

#include <memory>

#include "storage/db/database.h"
#include "storage/db/open_database.h"

namespace kv {

// Returns a view of the current contents. It keeps `open` alive.
std::shared_ptr<const DatabaseView> NewRocksView(std::shared_ptr<OpenDatabase> open);

}  // namespace kv
