// Parts for RocksDB that keep long keys from slowing down the access to other keys. They change
// neither the order of keys nor the format of files. See storage/README.md, "Long keys".
#pragma once

#include <rocksdb/comparator.h>
#include <rocksdb/flush_block_policy.h>

#include <memory>

namespace kv {

// The bytewise order. In an index, its separator after a long key is close to that key.
const rocksdb::Comparator* StateComparator();
// Ends the blocks of an SST file so that its index stays small, and before a large row.
std::shared_ptr<rocksdb::FlushBlockPolicyFactory> NewBlockPolicyFactory();

}  // namespace kv
