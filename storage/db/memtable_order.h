// RocksDB's skip list memtable with a cheaper key comparator that produces the same order.
//
// Comparisons are frequent: one insert makes about 30 of them in Debian's build of RocksDB, which
// has assertions enabled. For each one, RocksDB's own comparator updates a thread-local counter and
// makes two extra function calls.
//
// The comparator parses memtable entries, whose format rocksdb/memtablerep.h declares frozen;
// memtable_order_test checks that both orders agree. The database must use bytewise key order.
#pragma once

#include <rocksdb/memtablerep.h>

#include <memory>

namespace kv {

std::shared_ptr<rocksdb::MemTableRepFactory> NewMemtableFactory();

}  // namespace kv
