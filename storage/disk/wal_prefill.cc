#include "storage/disk/wal_prefill.h"

#include <algorithm>
#include <utility>

namespace kv {
namespace {

using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;
using rocksdb::Slice;

// Prefilling doubles the bytes written, so it stops when the average sync exceeds this size.
constexpr uint64_t kSmallSyncBytes = 8 << 10;
// The moving average mean_sync_ covers roughly this many recent syncs.
constexpr uint64_t kSyncsInMean = 32;
// Evict in multiples of the largest page cache folio, because the kernel drops only whole folios.
constexpr uint64_t kEvictBytes = 2 << 20;
// The maximum preallocation (fallocate) step of a write-ahead log.
constexpr size_t kReservedBytes = 8 << 20;

class PrefilledWal final : public rocksdb::FSWritableFileOwnerWrapper {
 public:
  using Base = rocksdb::FSWritableFileOwnerWrapper;
  PrefilledWal(std::unique_ptr<rocksdb::FSWritableFile> file, uint64_t step_bytes)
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
    IOStatus status = Prefill(options, debug);
    if (status.ok()) status = Base::Sync(options, debug);
    if (!status.ok()) return status;
    synced_ = size_;
    Evict();
    return status;
  }
  IOStatus Fsync(const IOOptions& options, IODebugContext* debug) override {
    return Sync(options, debug);
  }
  IOStatus Close(const IOOptions& options, IODebugContext* debug) override {
    if (prefilled_end_ > size_) {
      IOStatus status = Base::Truncate(size_, options, debug);
      if (!status.ok()) return status;
    }
    return Base::Close(options, debug);
  }
  // Caps the preallocation, because RocksDB would reserve the size of a full memtable at once.
  void SetPreallocationBlockSize(size_t bytes) override {
    Base::SetPreallocationBlockSize(std::min(bytes, kReservedBytes));
  }
  uint64_t GetFileSize(const IOOptions&, IODebugContext*) override { return size_; }

 private:
  // Appends zeros if the data has outgrown the previous zeros and recent syncs have been small.
  IOStatus Prefill(const IOOptions& options, IODebugContext* debug) {
    // The cap keeps one huge sync from dominating the mean.
    const uint64_t bytes = std::min(size_ - synced_, 4 * kSmallSyncBytes);
    mean_sync_ = (mean_sync_ * (kSyncsInMean - 1) + bytes) / kSyncsInMean;
    if (size_ <= prefilled_end_ || mean_sync_ > kSmallSyncBytes) return IOStatus::OK();
    IOStatus status = Base::PositionedAppend(zeros_, size_, options, debug);
    if (status.ok()) prefilled_end_ = size_ + zeros_.size();
    return status;
  }

  // Drops the synced data from the page cache, because only a restart reads a write-ahead log. That
  // leaves the cache to data that clients read. Errors are ignored, because fadvise is only a hint.
  void Evict() {
    const uint64_t end = synced_ / kEvictBytes * kEvictBytes;
    if (end == evicted_) return;
    Base::InvalidateCache(evicted_, end - evicted_).PermitUncheckedError();
    evicted_ = end;
  }

  const std::string zeros_;
  uint64_t size_ = 0;  // The file size without the zeros at the end.
  uint64_t synced_ = 0;
  uint64_t mean_sync_ = 0;  // The moving average of the bytes per sync.
  uint64_t evicted_ = 0;
  uint64_t prefilled_end_ = 0;  // The file has zeros up to here.
};

}  // namespace

IOStatus WalPrefillFileSystem::NewWritableFile(const std::string& path,
                                               const rocksdb::FileOptions& options,
                                               std::unique_ptr<rocksdb::FSWritableFile>* file,
                                               IODebugContext* debug) {
  IOStatus status = target()->NewWritableFile(path, options, file, debug);
  if (status.ok() && path.ends_with(".log")) {
    *file = std::make_unique<PrefilledWal>(std::move(*file), step_bytes_);
  }
  return status;
}

}  // namespace kv
