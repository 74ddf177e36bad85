// Finds data files that are worth merging because they are tiny. RocksDB merges only files whose
// keys overlap, so in a column family with ascending keys, every flush leaves a file for good. Each
// snapshot flushes, however little has been written.
#pragma once

#include <rocksdb/metadata.h>

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace kv {

// The largest column family that is rewritten to merge its blob files.
inline constexpr uint64_t kBlobMergeBytesMax = uint64_t{64} << 20;

struct SmallFiles {
  int level = 0;
  std::vector<std::string> names;
};

// Returns a run of adjacent small files, at most a few MiB in total. Ignores level 0, which RocksDB
// keeps short by moving its files down.
std::optional<SmallFiles> FindSmallFiles(const rocksdb::ColumnFamilyMetaData& family);

// Returns all SST files of `family` if it has so many small blob files that rewriting everything
// costs no more than merging small files does. Each flush of a large value adds a blob file.
std::optional<SmallFiles> FindTablesOfSmallBlobFiles(const rocksdb::ColumnFamilyMetaData& family);

}  // namespace kv
