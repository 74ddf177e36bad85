#include "tests/sim/replayable_rocksdb.h"

#include <utility>

#include "base/status.h"

namespace kv::sim {
namespace {

// Inherits GetFromMemory, which calls Get.
class ReplayableView final : public DatabaseView {
 public:
  explicit ReplayableView(std::shared_ptr<const DatabaseView> real) : real_(std::move(real)) {}

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    return real_->Get(key);
  }
  std::unique_ptr<Cursor> NewCursor(std::string_view lower, std::string_view upper) const override {
    return real_->NewCursor(lower, upper);
  }

 private:
  const std::shared_ptr<const DatabaseView> real_;
};

class ReplayableDatabase final : public Database {
 public:
  ReplayableDatabase(std::unique_ptr<Database> real, bool write_ahead_log)
      : real_(std::move(real)), sync_(write_ahead_log ? Sync::kYes : Sync::kNo) {}

  std::shared_ptr<const DatabaseView> View() const override {
    return std::make_shared<ReplayableView>(real_->View());
  }

  absl::StatusOr<std::optional<std::string>> Get(std::string_view key) const override {
    return real_->Get(key);
  }
  absl::StatusOr<std::optional<std::string>> GetPersisted(std::string_view key) const override {
    return real_->GetPersisted(key);
  }
  absl::Status Write(const WriteSet& writes, Sync) override { return real_->Write(writes, sync_); }
  absl::Status Flush() override { return real_->Flush(); }
  absl::Status ReleaseBuffers() override { return real_->ReleaseBuffers(); }
  absl::StatusOr<std::shared_ptr<const DatabaseView>> Checkpoint(const std::string& path) override {
    return real_->Checkpoint(path);
  }
  absl::StatusOr<bool> Reclaim() override { return real_->Reclaim(); }
  absl::StatusOr<std::unique_ptr<ScrubPass>> Scrub() const override { return real_->Scrub(); }
  absl::Status CheckFilesExist() const override { return real_->CheckFilesExist(); }
  void CheckSourceFiles(const absl::Status& error) const override {
    real_->CheckSourceFiles(error);
  }
  uint64_t SizeOnDisk() const override { return real_->SizeOnDisk(); }
  DatabaseMemory Memory() const override { return {}; }
  size_t SetCacheSize(CacheSize size) override { return real_->SetCacheSize(size); }

 private:
  const std::unique_ptr<Database> real_;
  const Sync sync_;
};

}  // namespace

absl::StatusOr<std::unique_ptr<Database>> OpenReplayableRocksDatabase(
    rocksdb::Env* env, const std::string& path, const DatabaseOptions& options) {
  ASSIGN_OR_RETURN(std::unique_ptr<Database> real, OpenRocksDatabase(env, path, options));
  return std::make_unique<ReplayableDatabase>(std::move(real), options.write_ahead_log);
}

}  // namespace kv::sim
