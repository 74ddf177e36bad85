#include "storage/db/compaction_space.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

namespace kv {

class CompactionSpace::Output final : public rocksdb::FSWritableFileOwnerWrapper {
 public:
  Output(std::unique_ptr<rocksdb::FSWritableFile> file, const CompactionSpace& space,
         std::string path)
      : FSWritableFileOwnerWrapper(std::move(file)), space_(space), path_(std::move(path)) {}

  rocksdb::IOStatus Append(const rocksdb::Slice& data, const rocksdb::IOOptions& options,
                           rocksdb::IODebugContext* debug) override {
    if (data.size() > granted_) granted_ = std::min(space_.usable_bytes_(), data.size() + kStep);
    if (data.size() > granted_) {
      // Free the space now, because RocksDB waits a second before it deletes the file.
      target()->Truncate(0, options, debug).PermitUncheckedError();
      return rocksdb::IOStatus::NoSpace("the remaining space is reserved for flushes", path_);
    }
    granted_ -= data.size();
    return target()->Append(data, options, debug);
  }
  rocksdb::IOStatus Append(const rocksdb::Slice& data, const rocksdb::IOOptions& options,
                           const rocksdb::DataVerificationInfo&,
                           rocksdb::IODebugContext* debug) override {
    return Append(data, options, debug);
  }
  // Don't preallocate. RocksDB would take up to 70 MiB at once, however little it goes on to write.
  void SetPreallocationBlockSize(size_t) override {}

 private:
  static constexpr uint64_t kStep = uint64_t{512} << 10;

  const CompactionSpace& space_;
  const std::string path_;
  uint64_t granted_ = 0;  // How much may be written before the free space is measured again.
};

void CompactionSpace::ExpectOutput(const std::string& path) {
  const MutexLock lock(mutex_);
  expected_.insert(path);
}

rocksdb::IOStatus CompactionSpace::NewWritableFile(const std::string& path,
                                                   const rocksdb::FileOptions& options,
                                                   std::unique_ptr<rocksdb::FSWritableFile>* file,
                                                   rocksdb::IODebugContext* debug) {
  rocksdb::IOStatus status = target()->NewWritableFile(path, options, file, debug);
  const MutexLock lock(mutex_);
  if (expected_.erase(path) > 0 && status.ok()) {
    *file = std::make_unique<Output>(std::move(*file), *this, path);
  }
  return status;
}

bool LacksSpaceForOutput(const rocksdb::Status& status) {
  if (!status.IsIOError()) return false;
  const std::string text = status.ToString();
  const auto mentions = [&text](const char* words) { return text.find(words) != text.npos; };
  return (status.IsNoSpace() || mentions(std::strerror(EDQUOT))) &&
         (mentions(".sst") || mentions(".blob"));
}

}  // namespace kv
