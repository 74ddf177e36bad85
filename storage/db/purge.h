// The PurgePass (database.h) of RocksDB. "Erasure" in storage/README.md explains its phases.
#pragma once

#include <rocksdb/db.h>

#include <functional>
#include <memory>
#include <string_view>
#include <vector>

#include "storage/db/database.h"

namespace kv {

struct PurgeParts {
  rocksdb::DB& db;
  const std::vector<rocksdb::ColumnFamilyHandle*>& families;  // Only the first has blob files.
  bool write_ahead_log = false;
  // Begins to compact all files of the family one level down.
  std::function<absl::Status(rocksdb::ColumnFamilyHandle*)> begin_merge;
  // Converts an error, and reports damage to the owner of the database.
  std::function<absl::Status(const rocksdb::Status&)> convert;
};

std::unique_ptr<PurgePass> NewRocksPurge(PurgeParts parts);

}  // namespace kv
