// Makes the syncs of small writes to RocksDB's write-ahead logs faster.
//
// A write that extends a file also changes its metadata, so its sync waits for the file system's
// journal. An overwrite does not. So while syncs are small on average, zeros are appended to the
// log in advance, and the next writes overwrite them. Closing removes the remaining zeros. Synced
// data is evicted from the page cache.
//
// Safety rule: a log has no unsynced writes except one batch and writes that may be lost. After a
// power loss, the disk may have a later part of the file without an earlier one, and RocksDB skips
// a block of zeros without an error. LogStore follows the rule: only DropThrough and SetBaseMembers
// do not sync, and both may be lost. The recovery mode must be kPointInTimeRecovery: two other
// modes do not open a log that ends with zeros after a torn record. And only one thread may write
// to a database, because a sync may write zeros.
#pragma once

#include <rocksdb/file_system.h>

#include <cstdint>
#include <memory>
#include <string>

namespace kv {

class PreparedLogs final : public rocksdb::FileSystemWrapper {
 public:
  static constexpr uint64_t kStepBytes = 256 << 10;

  // `step_bytes` is the number of zeros that are appended at a time.
  explicit PreparedLogs(const std::shared_ptr<rocksdb::FileSystem>& target,
                        uint64_t step_bytes = kStepBytes)
      : FileSystemWrapper(target), step_bytes_(step_bytes) {}
  const char* Name() const override { return "kvd.PreparedLogs"; }

  rocksdb::IOStatus NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                    std::unique_ptr<rocksdb::FSWritableFile>* file,
                                    rocksdb::IODebugContext* debug) override;

 private:
  const uint64_t step_bytes_;
};

}  // namespace kv
