// The RocksDB options of the Raft log and the state, with the reason for each.
#pragma once

#include <rocksdb/options.h>
#include <rocksdb/table.h>

#include <cstddef>
#include <string_view>

#include "storage/db/database.h"

namespace kv {

// The state database (the one without a write-ahead log) keeps its MVCC history, whose keys start
// with `h`, in a second column family. Most writes go there, with ascending keys, so the family's
// files never overlap and RocksDB never merges them (but see small_files.h). It rewrites each of
// them only once, to clear its sequence numbers.
inline constexpr char kHistoryTable = 'h';
inline constexpr std::string_view kHistoryFamily = "history";
// The share of a state memtable that its Bloom filter takes. That is 10 bits for the smallest rows.
inline constexpr double kMemtableFilterRatio = 0.03;

// The size of a state memtable. The replica flushes the state after about memtable_bytes of log
// entries. Make the buffer 50% larger, because if RocksDB flushed on its own just before that,
// every other file would be tiny.
size_t StateBufferBytes(const DatabaseOptions& options);

rocksdb::BlockBasedTableOptions TableOptions(const DatabaseOptions& options);
rocksdb::Options RocksOptions(rocksdb::Env* env, const DatabaseOptions& options,
                              const rocksdb::BlockBasedTableOptions& table);
// The options of the history column family. It has no Bloom filters, because its files do not
// overlap, so a Get reads only one file anyway.
rocksdb::ColumnFamilyOptions HistoryOptions(const rocksdb::Options& options,
                                            rocksdb::BlockBasedTableOptions table);

inline rocksdb::ReadOptions VerifiedRead() {
  rocksdb::ReadOptions options;
  options.verify_checksums = true;
  return options;
}

}  // namespace kv
