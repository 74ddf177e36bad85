// A file system wrapper that speeds up syncs of small writes to RocksDB's write-ahead log (WAL).
//
// A write that extends a file changes its metadata, so the sync has to wait for the file system's
// journal. An overwrite avoids that wait. While syncs are small on average, the wrapper therefore
// fills the WAL with zeros in advance for later writes to overwrite. Closing the file truncates the
// remaining zeros, and synced data is evicted from the page cache.
//
// Safety: a power loss can persist a later block without an earlier one, and RocksDB silently skips
// a block of zeros. So every write must be synced before the next one, unless it is safe to lose.
// LogStore complies, since only DropThrough and SetBaseMembers skip the sync. The recovery mode
// must be kPointInTimeRecovery, as two other modes reject a WAL with zeros after a torn record.
// Only one thread may write to a database, because a sync may write zeros.
#pragma once

#include <rocksdb/file_system.h>

#include <cstdint>
#include <memory>
#include <string>

namespace kv {

class WalPrefillFileSystem final : public rocksdb::FileSystemWrapper {
 public:
  static constexpr uint64_t kStepBytes = 256 << 10;

  // `step_bytes` is the number of zeros that are appended at a time.
  explicit WalPrefillFileSystem(const std::shared_ptr<rocksdb::FileSystem>& target,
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
