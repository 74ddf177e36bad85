// RocksDB's skip list memtable with a cheaper key comparator that produces the same order.
//
// Debian builds RocksDB with assertions, so one insert makes about 30 comparisons, and RocksDB's
// own comparator updates a thread-local counter and makes two more calls for each.
//
// The comparator parses memtable entries, whose format rocksdb/memtablerep.h declares frozen;
// memtable_order_test checks that both orders agree. The database must use bytewise key order.
#pragma once

#include <rocksdb/memtablerep.h>

#include <memory>

namespace kv {

std::shared_ptr<rocksdb::MemTableRepFactory> NewMemtableFactory();

}  // namespace kv
