// Keeps RocksDB's compactions from filling the disk.
//
// A compaction can be abandoned without harm, whereas a failed flush or log write ends the process.
// This file system wrapper therefore fails a compaction with NoSpace before it takes the space that
// those writes need. It looks at the bytes that are actually written. An estimate from the input
// files would also block the compactions that free the most space, since they write very little.
// Thread-safe.
#pragma once

#include <rocksdb/file_system.h>

#include <cstdint>
#include <functional>
#include <memory>
#include <set>
#include <string>

#include "base/mutex.h"

namespace kv {

class CompactionSpace final : public rocksdb::FileSystemWrapper {
 public:
  // `usable_bytes` returns how much more a compaction may write. It runs on the compaction's
  // thread.
  CompactionSpace(const std::shared_ptr<rocksdb::FileSystem>& target,
                  std::function<uint64_t()> usable_bytes)
      : FileSystemWrapper(target), usable_bytes_(std::move(usable_bytes)) {}
  const char* Name() const override { return "kvd.CompactionSpace"; }

  // Declares that the file about to be created at `path` is the output of a compaction.
  void ExpectOutput(const std::string& path);

  rocksdb::IOStatus NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                    std::unique_ptr<rocksdb::FSWritableFile>* file,
                                    rocksdb::IODebugContext* debug) override;

 private:
  class Output;

  const std::function<uint64_t()> usable_bytes_;
  Mutex mutex_;
  std::set<std::string> expected_ ABSL_GUARDED_BY(mutex_);
};

// Whether a compaction failed with `status` because there was no space for its output, in which
// case it has changed nothing. False for a failed write to the MANIFEST.
bool LacksSpaceForOutput(const rocksdb::Status& status);

}  // namespace kv
