// Implements PurgePass (database.h) for RocksDB. See "Erasure" in storage/README.md for the phases.
#pragma once

#include <rocksdb/db.h>

#include <functional>
#include <memory>
#include <vector>

#include "storage/db/database.h"

namespace kv {

struct RocksPurgeOptions {
  rocksdb::DB& db;
  const std::vector<rocksdb::ColumnFamilyHandle*>& families;  // Only the first has blob files.
  bool write_ahead_log = false;
  // Starts compacting all files of a column family one level down.
  std::function<absl::Status(rocksdb::ColumnFamilyHandle*)> start_compaction;
  // Converts a RocksDB status, and reports corruption to the database's owner.
  std::function<absl::Status(const rocksdb::Status&)> convert;
  std::shared_ptr<const void> token;  // Held by the pass, so the database can tell that one exists.
};

// Makes compactions move the live values out of this share of the blob files, oldest first.
rocksdb::Status SetBlobGcCutoff(rocksdb::DB& db, double share);
// Deletes the files that are no longer in use. On its own, RocksDB waits until the end of the next
// flush or compaction to delete a file whose last reader was a Get.
rocksdb::Status DeleteObsoleteFiles(rocksdb::DB& db);

std::unique_ptr<PurgePass> NewRocksPurge(RocksPurgeOptions config);

}  // namespace kv
