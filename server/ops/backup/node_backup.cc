#include "server/ops/backup/node_backup.h"

#include <memory>
#include <string>
#include <utility>

#include "base/status.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/kv/command.h"
#include "server/ops/backup/restore.h"
#include "server/ops/backup/store_survey.h"
#include "server/ops/backup/uploader.h"
#include "storage/etcd/import.h"

namespace kv::backup {
namespace {

class FileOrStoreSource final : public BackupSource {
 public:
  explicit FileOrStoreSource(std::shared_ptr<const Options> options)
      : options_(std::move(options)) {}

  std::unique_ptr<BackupSurvey> NewSurvey(NodeContext& context) const override {
    return std::make_unique<StoreSurvey>(context, *options_);
  }

  absl::StatusOr<SnapshotInfo> Restore(const NodeContext& context, const std::string& from,
                                       const std::string& data_dir,
                                       RestoreOptions restore) const override {
    // Start the restored cluster above every revision under --backup-url, so that it does not
    // repeat the revisions of an earlier restore.
    if (options_->store != nullptr) {
      const absl::Status read = BeginAboveClusters(*options_->store, restore);
      if (!read.ok()) context.Warn(Message(read));
    }
    if (options_->restore) return options_->restore(context.env, restore);
    SnapshotExtractor file =
        OpenSnapshotFile(context.env, from, {.history = !restore.mark_compacted});
    return AddRestore(context.env,
                      WithVersionCheck(std::move(file), context.config.max_cluster_version),
                      data_dir, restore);
  }

 private:
  const std::shared_ptr<const Options> options_;
};

class UploadTask final : public BackgroundTask {
 public:
  // `options` must outlive the task.
  UploadTask(const Options& options, const BackgroundTask::Parts& parts)
      : uploader_(backup::Parts{options, parts.runtime, parts.replica, parts.store, parts.backend,
                                parts.env, parts.scratch_dir}) {}

  void OnBecameLeader() override { uploader_.Wake(); }

  // Uploads the latest changes before this member stops, because the whole cluster may be stopping.
  bool Finish(Loop::Task done) override {
    if (!uploader_.uploads()) return false;
    uploader_.Wake(std::move(done));
    return true;
  }

  void Close() override { uploader_.Close(); }
  void Describe(kvd::v1::MemberStatus& status) const override {
    uploader_.Describe(*status.mutable_backup());
  }
  bool KeepsEntriesThrough(Index index) override { return uploader_.JournalKeeps(index); }

 private:
  Uploader uploader_;
};

}  // namespace

void AddToNode(Options options, NodeConfig& config) {
  // The objects stored in `config` below keep the options alive for as long as the node exists.
  const auto shared = std::make_shared<const Options>(std::move(options));
  config.restore.source = std::make_shared<FileOrStoreSource>(shared);
  config.restore.backup_url = shared->url;
  config.restore.backup_interval = shared->interval;
  config.repair.backup_url = shared->url;
  config.repair.backup_key_file = shared->key_file;
  if (shared->now) {
    config.replica.command_suffix = [shared] { return EncodeCommandTime(shared->NowMillis()); };
  }
  if (shared->store == nullptr) return;
  config.tasks.emplace_back(
      [shared](const BackgroundTask::Parts& parts) -> std::unique_ptr<BackgroundTask> {
        return std::make_unique<UploadTask>(*shared, parts);
      });
}

}  // namespace kv::backup
