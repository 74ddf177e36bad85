// RocksDB's skip list for memtables, with a cheaper comparison of its rows. The order is the same.
//
// Debian builds RocksDB with assertions, so one insert compares about 30 pairs of rows. RocksDB's
// own comparison also updates a thread-local counter, and makes two more calls.
//
// The comparison reads the key of a row. rocksdb/memtablerep.h promises that its format is frozen,
// and memtable_order_test compares both orders. The database must order its keys bytewise.
#pragma once

#include <rocksdb/memtablerep.h>

#include <memory>

namespace kv {

std::shared_ptr<rocksdb::MemTableRepFactory> NewMemtableFactory();

}  // namespace kv
