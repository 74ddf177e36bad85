#include "storage/db/rocks_scrub.h"

#include <algorithm>

namespace kv {
namespace {

class RocksScrubPass : public ScrubPass {
 public:
  RocksScrubPass(const std::shared_ptr<OpenDatabase>& open, rocksdb::Env* env)
      : open_(open), env_(env), path_(open->path), files_(open->LiveFiles()) {
    std::erase_if(files_, [](const LiveFile& file) { return file.bytes == 0; });
    std::ranges::reverse(files_);
    for (const LiveFile& file : files_) bytes_ += file.bytes;
  }

  uint64_t bytes_left() const override {
    const std::shared_ptr<OpenDatabase> open = open_.lock();
    return open == nullptr || open->closed ? 0 : bytes_ - (reader_ ? reader_->offset() : 0);
  }

  absl::Status Step() override {
    if (bytes_left() == 0) return absl::OkStatus();
    const LiveFile file = files_.back();
    if (!reader_) reader_.emplace(env_, path_, file, ReadFrom::kDisk);
    const absl::Status status = reader_->Next().status();
    if (status.ok() && reader_->offset() < file.bytes) return absl::OkStatus();
    reader_.reset();
    files_.pop_back();
    bytes_ -= file.bytes;
    const std::shared_ptr<OpenDatabase> open = open_.lock();
    return open == nullptr ? absl::OkStatus() : open->ReportIfLive(file, status);
  }

 private:
  const std::weak_ptr<OpenDatabase> open_;
  rocksdb::Env* const env_;
  const std::string path_;
  std::vector<LiveFile> files_;  // The remaining files. The last one is read next.
  uint64_t bytes_ = 0;           // The total size of the files in `files_`.
  std::optional<CheckedFile> reader_;
};

}  // namespace

std::unique_ptr<ScrubPass> NewRocksScrub(const std::shared_ptr<OpenDatabase>& open,
                                         rocksdb::Env* env) {
  return std::make_unique<RocksScrubPass>(open, env);
}

}  // namespace kv
