// A file system wrapper for one open database. RocksDB keeps no whole-file checksums for the
// write-ahead log, MANIFEST, CURRENT and OPTIONS, so this ledger records the size and checksum of
// their synced bytes. A file's entry is removed before the file is deleted or replaced.
// Thread-safe.
#pragma once

#include <rocksdb/file_system.h>

#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "storage/disk/checked_file.h"

namespace kv {

// A file that an open database needs.
struct LiveFile : ExpectedFile {
  uint64_t serial = 0;    // Distinguishes files that have had the same name.
  std::string tail = {};  // The file's last bytes, used to detect that it was replaced.
  // Whether an append found that the file had been truncated. Its size may look correct again.
  bool was_truncated = false;
};

class FileLedger final : public rocksdb::FileSystemWrapper {
 public:
  FileLedger(rocksdb::Env* env, const std::string& directory)
      : FileSystemWrapper(env->GetFileSystem()), env_(env), directory_(directory) {}
  const char* Name() const override { return "kvd.FileLedger"; }

  // Registers the files left by the previous process, so that they aren't deleted until
  // DeletePostponed. Otherwise RocksDB could mistake corruption at the end of MANIFEST or the WAL
  // for a power loss, open an older state, and delete the newer data before the caller could
  // notice.
  absl::Status Inherit();
  void DeletePostponed();

  std::vector<LiveFile> Files() const;
  // The SST or blob file that this thread read last. Added to RocksDB errors that name no file.
  static std::string& LastRead();

  rocksdb::IOStatus NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                    std::unique_ptr<rocksdb::FSWritableFile>* file,
                                    rocksdb::IODebugContext* debug) override;
  rocksdb::IOStatus NewRandomAccessFile(const std::string& path,
                                        const rocksdb::FileOptions& options,
                                        std::unique_ptr<rocksdb::FSRandomAccessFile>* file,
                                        rocksdb::IODebugContext* debug) override;
  rocksdb::IOStatus GetFileSize(const std::string& path, const rocksdb::IOOptions& options,
                                uint64_t* bytes, rocksdb::IODebugContext* debug) override;
  rocksdb::IOStatus RenameFile(const std::string& from, const std::string& to,
                               const rocksdb::IOOptions& options,
                               rocksdb::IODebugContext* debug) override;
  // Returns NotSupported if the file system refuses hard links. A checkpoint then copies the file.
  rocksdb::IOStatus LinkFile(const std::string& from, const std::string& to,
                             const rocksdb::IOOptions& options,
                             rocksdb::IODebugContext* debug) override;
  rocksdb::IOStatus DeleteFile(const std::string& path, const rocksdb::IOOptions& options,
                               rocksdb::IODebugContext* debug) override;

 private:
  class Writer;
  std::string NameOf(const std::string& path) const;  // Empty if the file is in another directory.

  rocksdb::Env* const env_;
  const std::string directory_;
  mutable Mutex mutex_;
  std::map<std::string, LiveFile> files_ ABSL_GUARDED_BY(mutex_);
  uint64_t serial_ ABSL_GUARDED_BY(mutex_) = 0;
  std::set<std::string> inherited_ ABSL_GUARDED_BY(mutex_);
  std::set<std::string> postponed_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
