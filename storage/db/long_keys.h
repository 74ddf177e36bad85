// RocksDB plugins that keep long keys from slowing down access to other keys. They change neither
// the key order nor the file format. See storage/README.md, "Long keys".
#pragma once

#include <rocksdb/comparator.h>
#include <rocksdb/flush_block_policy.h>

#include <memory>

namespace kv {

// A bytewise comparator that picks the index separator after a long key close to that key.
const rocksdb::Comparator* StateComparator();
// Chooses SST block boundaries so that the index stays small and a large row starts a new block.
std::shared_ptr<rocksdb::FlushBlockPolicyFactory> NewBlockPolicyFactory();

}  // namespace kv
