#include "server/ops/backup/node_backup.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "base/status.h"
#include "server/kv/command.h"
#include "server/member/context.h"
#include "server/member/restore_sources.h"
#include "server/ops/backup/restore.h"
#include "server/ops/backup/uploader.h"
#include "storage/backup/restorable_end.h"
#include "storage/backup/succession.h"
#include "storage/etcd/import.h"

namespace kv::backup {
namespace {

cluster::BackupEnd ToBackupEnd(const Options& options, uint64_t cluster_id,
                               const absl::StatusOr<RestorableEnd>& found) {
  cluster::BackupEnd end{
      .url = options.url, .key_file = options.key_file, .cluster_id = cluster_id};
  if (!found.ok()) {
    end.error = Message(found.status());
    return end;
  }
  end.last = {.index = found->at.index, .term = found->term};
  end.revision = found->at.revision;
  end.time_ms = absl::ToUnixMillis(found->at.time);
  end.complete = found->complete;
  end.ancestors = cluster::DecodeAncestors(found->ancestors);
  return end;
}

// Whether the backup diverges from this member's log, which `own` summarizes. Checks the backup's
// `head` object, its newest base snapshot, and the last log segment that `own` covers.
bool IsForeign(const Repository& repository, const RestorableEnd& end, const Lineage& own) {
  const auto differs = [&own](const EntryClaim& claim) {
    return own.Compare(claim) == Lineage::Match::kDiverged;
  };
  const auto found = repository.ReadHead();
  const auto head = found.ok() && found->authentic.ok() ? *found->head : BackupHead();
  if (differs(end.base) || differs({head.last.index, 0, head.digest, head.landmark})) return true;
  auto segments = repository.ListSegments(0).value_or(std::vector<Segment>());
  std::erase_if(segments,
                [&own](const Segment& one) { return own.LandmarkAt(one.from.index + 1) == 0; });
  const std::string bytes =
      segments.empty() ? "" : repository.ReadSegment(segments.back()).value_or("");
  for (std::string_view rest = bytes; const auto entry = TakeEntry(rest);) {
    if (differs({entry->at.index, entry->term, entry->digest})) return true;
  }
  return false;
}

bool HasNoBase(const Repository& repository) {
  const absl::StatusOr<std::vector<Base>> bases = repository.ListBases();
  return bases.ok() && bases->empty();
}

// The state of one StoreSurvey::Read. It belongs to the node's loop, so tasks on `reader_` may use
// only the constants `deadline` and `own`.
struct SurveyRequest {
  const uint64_t restore_setting;
  const absl::Duration deadline;
  const Lineage own;
  BackupSurvey::Done done;
  std::vector<cluster::BackupEnd> ends{};
  std::vector<ClusterBackup> heads{};
  Revision highest = 0;

  void Finish() {
    for (const ClusterBackup& one : heads) {
      cluster::BackupEnd& end = *std::ranges::find(ends, one.id, &cluster::BackupEnd::cluster_id);
      end.continued_by = FindSuccessor(one, heads);
      end.used_restore_setting = MayHaveUsedSetting(one, heads, restore_setting);
      if (one.head.relations && !one.head.relations->sources.empty()) {
        end.restored_from = one.head.relations->sources.back();
      }
    }
    for (const cluster::BackupEnd& end : ends) highest = std::max(highest, end.revision);
    if (done) std::exchange(done, nullptr)(BackupSurvey::Found{ends, highest});
  }
};

// Because the store may hang, reads run on a dedicated sequence and each caller has a timeout.
class StoreSurvey final : public BackupSurvey {
 public:
  // Both arguments must outlive the survey.
  StoreSurvey(NodeContext& context, const Options& options)
      : context_(context), options_(options) {}

  void Read(uint64_t cluster_id, absl::Duration timeout, Lineage own, Done done) override;

 private:
  void ReadStore(const std::shared_ptr<SurveyRequest>& request, uint64_t first);

  NodeContext& context_;
  const Options& options_;
  std::unique_ptr<Loop> reader_;  // Created on first use.
};

void StoreSurvey::Read(uint64_t cluster_id, absl::Duration timeout, Lineage own, Done done) {
  if (options_.store == nullptr) return std::move(done)(Found());
  if (reader_ == nullptr) reader_ = context_.runtime.NewSequence("backup-survey");
  const auto request = std::make_shared<SurveyRequest>(
      SurveyRequest{options_.restore_setting, context_.runtime.Uptime() + timeout, std::move(own),
                    std::move(done)});
  reader_->Post([this, request, cluster_id] { ReadStore(request, cluster_id); });
  // On timeout, report the results so far plus an error. This has no effect if `done` has already
  // run.
  context_.actor.loop().PostAfter(timeout, [this, request, timeout] {
    request->ends.push_back(ToBackupEnd(
        options_, 0,
        MakeStatus(absl::StatusCode::kDeadlineExceeded, "{} could not be read within {:.1f} s",
                   options_.url, absl::ToDoubleSeconds(timeout))));
    request->Finish();
  });
}

void StoreSurvey::ReadStore(const std::shared_ptr<SurveyRequest>& request, uint64_t first) {
  const auto is_late = [&] { return context_.runtime.Uptime() >= request->deadline; };
  auto add = OnLoop(context_.actor.handle(),
                    [request](cluster::BackupEnd end) { request->ends.push_back(std::move(end)); });
  auto add_head = OnLoop(context_.actor.handle(), [request](ClusterBackup head) {
    request->heads.push_back(std::move(head));
  });
  if (is_late()) return;
  if (const absl::Status mounted = options_.check_mounted(); !mounted.ok()) {
    add(ToBackupEnd(options_, 0, mounted));
    return context_.actor.Post([request] { request->Finish(); });
  }
  const absl::StatusOr<Keyring> keys = options_.read_keys();
  absl::StatusOr<std::vector<uint64_t>> ids =
      keys.ok() ? ListClusters(*options_.store) : keys.status();
  if (!ids.ok()) {
    cluster::BackupEnd end = ToBackupEnd(options_, 0, ids.status());
    end.absent = keys.ok() && absl::IsNotFound(ids.status());
    add(std::move(end));
  } else {
    // Read the backup of cluster `first` before the others. If its history has forked, it has
    // several backups (timelines), and each is compared with the local log.
    const auto is_preferred = [first](uint64_t id) { return IsSameCluster(id, first); };
    if (first != 0 && std::ranges::none_of(*ids, is_preferred)) ids->push_back(first);
    std::ranges::sort(*ids, {}, [&](uint64_t id) { return std::pair(!is_preferred(id), id); });
    for (const uint64_t id : *ids) {
      if (is_late()) return;
      const Repository repository(options_.store, id, *keys);
      const auto end = FindRestorableEnd(repository);
      cluster::BackupEnd row = ToBackupEnd(options_, id, end);
      row.foreign = end.ok() && is_preferred(id) && std::ranges::count_if(*ids, is_preferred) > 1 &&
                    IsForeign(repository, *end, request->own);
      row.irrelevant = IsUnreadable(end.status()) && (!is_preferred(id) || HasNoBase(repository));
      const auto found = repository.ReadHead();
      // If the `head` object is unreadable or missing, assume that this cluster was started with
      // the same --restore-from value as this process.
      row.used_restore_setting = !found.ok() || (end.ok() && !found->head);
      add(std::move(row));
      if (found.ok() && found->head) add_head(ClusterBackup{id, *found->head});
      // If no key authenticates the `head` object, also report an error, because either the object
      // is forged or this member lacks a key.
      if (end.ok() && NeedsOtherKey(end->head)) {
        cluster::BackupEnd locked = ToBackupEnd(options_, 0, end->head);
        locked.irrelevant = !is_preferred(id);
        add(std::move(locked));
      }
    }
  }
  // Call BeginAboveClusters only to learn the highest revision in the store.
  RestoreOptions restore;
  if (ids.ok()) BeginAboveClusters(*options_.store, restore).IgnoreError();
  context_.actor.Post([request, highest = restore.above] {
    request->highest = highest;
    request->Finish();
  });
}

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
    config.replica.command_suffix = [shared](std::optional<absl::Time> cluster_time) {
      return EncodeCommandTime(shared->NowMillis(cluster_time));
    };
  }
  if (shared->store == nullptr) return;
  config.tasks.emplace_back(
      [shared](const BackgroundTask::Parts& parts) -> std::unique_ptr<BackgroundTask> {
        return std::make_unique<Uploader>(Parts{*shared, parts.runtime, parts.replica, parts.store,
                                                parts.backend, parts.env, parts.scratch_dir});
      });
}

}  // namespace kv::backup
