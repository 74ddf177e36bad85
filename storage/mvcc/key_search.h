// Finds the first keys of a range in a database that may be corrupt.
//
// A cursor merges all SST files, so one corrupt block also hides the keys that other files have in
// the block's range. This search reads each file separately instead. It yields only candidate key
// names, some of which may be deleted, so the caller must Get each one. That Get returns the
// correct value, or fails if the value could be in the corrupt block.
#pragma once

#include <cstddef>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "storage/db/database.h"
#include "storage/mvcc/keys.h"

namespace kv {

struct KeySearch {
  // Adds a key. Returns false if the key is not in the range.
  bool Add(std::string_view key);
  // Searches the memtables and all SST files, filling `keys` and `gaps`. Retry on Unavailable.
  absl::Status AddFiles(rocksdb::DB& db, const rocksdb::ReadOptions& view);

  // The range to search. Its end shrinks to bound time and memory, but it never becomes empty.
  KeyRange range;
  std::set<std::string> keys = {};
  // Unreadable ranges, which may hide more keys. `keys` and `gaps` may extend beyond `range`.
  std::vector<KeyRange> gaps = {};
  size_t bytes = 0;  // The estimated memory of `keys`.
};

}  // namespace kv
