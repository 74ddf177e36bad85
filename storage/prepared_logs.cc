#include "storage/prepared_logs.h"

#include <utility>

namespace kv {
namespace {

using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;
using rocksdb::Slice;

// The sync of a larger write takes so long that the journal does not matter.
constexpr uint64_t kSmallWrite = 16 << 10;

class PreparedLog final : public rocksdb::FSWritableFileOwnerWrapper {
 public:
  using Base = rocksdb::FSWritableFileOwnerWrapper;
  PreparedLog(std::unique_ptr<rocksdb::FSWritableFile> file, uint64_t step_bytes)
      : Base(std::move(file)), zeros_(step_bytes, '\0') {}

  IOStatus Append(const Slice& data, const IOOptions& options, IODebugContext* debug) override {
    IOStatus status = Base::PositionedAppend(data, size_, options, debug);
    if (status.ok()) size_ += data.size();
    return status;
  }
  IOStatus Append(const Slice& data, const IOOptions& options, const rocksdb::DataVerificationInfo&,
                  IODebugContext* debug) override {
    return Append(data, options, debug);
  }
  IOStatus Sync(const IOOptions& options, IODebugContext* debug) override {
    IOStatus status = Prepare(options, debug);
    if (status.ok()) status = Base::Sync(options, debug);
    if (status.ok()) synced_ = size_;
    return status;
  }
  IOStatus Fsync(const IOOptions& options, IODebugContext* debug) override {
    return Sync(options, debug);
  }
  IOStatus Close(const IOOptions& options, IODebugContext* debug) override {
    if (prepared_ > size_) {
      IOStatus status = Base::Truncate(size_, options, debug);
      if (!status.ok()) return status;
    }
    return Base::Close(options, debug);
  }
  uint64_t GetFileSize(const IOOptions&, IODebugContext*) override { return size_; }

 private:
  // Adds zeros if this sync makes the file longer.
  IOStatus Prepare(const IOOptions& options, IODebugContext* debug) {
    if (size_ <= prepared_ || size_ - synced_ > kSmallWrite) return IOStatus::OK();
    IOStatus status = Base::PositionedAppend(zeros_, size_, options, debug);
    if (status.ok()) prepared_ = size_ + zeros_.size();
    return status;
  }

  const std::string zeros_;
  uint64_t size_ = 0;  // Without the zeros at the end.
  uint64_t synced_ = 0;
  uint64_t prepared_ = 0;  // The file has zeros up to here.
};

}  // namespace

IOStatus PreparedLogs::NewWritableFile(const std::string& path, const rocksdb::FileOptions& options,
                                       std::unique_ptr<rocksdb::FSWritableFile>* file,
                                       IODebugContext* debug) {
  IOStatus status = target()->NewWritableFile(path, options, file, debug);
  if (status.ok() && path.ends_with(".log")) {
    *file = std::make_unique<PreparedLog>(std::move(*file), step_bytes_);
  }
  return status;
}

}  // namespace kv
