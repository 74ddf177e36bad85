#include "server/ops/backup/store_survey.h"

#include <algorithm>
#include <utility>

#include "base/status.h"
#include "server/ops/backup/restore.h"
#include "storage/backup/restorable_end.h"
#include "storage/backup/succession.h"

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

}  // namespace

// The state of one Read. It belongs to the node's loop, so tasks on `reader_` may use only the
// constants `deadline` and `own`.
struct StoreSurvey::Request {
  const uint64_t restore_setting;
  const absl::Duration deadline;
  const Lineage own;
  Done done;
  std::vector<cluster::BackupEnd> ends{};
  std::vector<ClusterBackup> heads{};
  Revision highest = 0;

  void Finish() {
    for (const ClusterBackup& one : heads) {
      cluster::BackupEnd& end = *std::ranges::find(ends, one.id, &cluster::BackupEnd::cluster_id);
      end.continued_by = FindSuccessor(one, heads);
      end.used_restore_setting = MayHaveUsedSetting(one, heads, restore_setting);
      if (one.head.relations && !one.head.relations->sources.empty())
        end.restored_from = one.head.relations->sources.back();
    }
    for (const cluster::BackupEnd& end : ends) highest = std::max(highest, end.revision);
    if (done) std::exchange(done, nullptr)(Found{ends, highest});
  }
};

void StoreSurvey::Read(uint64_t cluster_id, absl::Duration timeout, Lineage own, Done done) {
  if (options_.store == nullptr) return std::move(done)(Found());
  if (reader_ == nullptr) reader_ = context_.runtime.NewSequence("backup-survey");
  const auto request = std::make_shared<Request>(Request{options_.restore_setting,
                                                         context_.runtime.Uptime() + timeout,
                                                         std::move(own), std::move(done)});
  reader_->Post([this, request, cluster_id] { ReadStore(request, cluster_id); });
  // On timeout, report the results so far plus an error. This has no effect if `done` has already
  // run.
  context_.loop->PostAfter(timeout, [this, request, timeout] {
    request->ends.push_back(ToBackupEnd(
        options_, 0,
        MakeStatus(absl::StatusCode::kDeadlineExceeded, "{} could not be read within {:.1f} s",
                   options_.url, absl::ToDoubleSeconds(timeout))));
    request->Finish();
  });
}

void StoreSurvey::ReadStore(const std::shared_ptr<Request>& request, uint64_t first) {
  const auto is_late = [&] { return context_.runtime.Uptime() >= request->deadline; };
  auto add = OnLoop(context_.handle,
                    [request](cluster::BackupEnd end) { request->ends.push_back(std::move(end)); });
  auto add_head = OnLoop(context_.handle, [request](ClusterBackup head) {
    request->heads.push_back(std::move(head));
  });
  if (is_late()) return;
  const absl::StatusOr<Keyring> keys = options_.read_keys();
  absl::StatusOr<std::vector<uint64_t>> ids =
      keys.ok() ? ListClusters(*options_.store) : keys.status();
  if (!ids.ok()) {
    cluster::BackupEnd end = ToBackupEnd(options_, 0, ids.status());
    end.absent = keys.ok() && absl::IsNotFound(ids.status());
    const std::string url = options_.store->UrlOf("");
    // A missing directory may be an unmounted volume, so report an error instead of an absent
    // backup. Pods are exempt, because Kubernetes mounts all volumes before it starts them.
    const bool in_pod = context_.config.discovery && context_.config.discovery->in_stateful_set();
    if (end.absent && !in_pod && url.starts_with("file://") &&
        !FileExists(context_.env, url.substr(url.find('/') + 2)).value_or(false)) {
      end.absent = false;
      end.error = fmt::format("the directory {} does not exist; mount or create it", url);
    }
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
      const auto found = repository.ReadHead();
      // If the `head` object is unreadable or missing, assume that this cluster was started with
      // the same --restore-from value as this process.
      row.used_restore_setting = !found.ok() || (end.ok() && !found->head);
      add(std::move(row));
      if (found.ok() && found->head) add_head(ClusterBackup{id, *found->head});
      // If no key authenticates the `head` object, also report an error, because either the object
      // is forged or this member lacks a key.
      if (end.ok() && NeedsOtherKey(end->head)) add(ToBackupEnd(options_, 0, end->head));
    }
  }
  // Call BeginAboveClusters only to learn the highest revision in the store.
  RestoreOptions restore;
  if (ids.ok()) BeginAboveClusters(*options_.store, restore).IgnoreError();
  context_.handle->Post([request, highest = restore.above] {
    request->highest = highest;
    request->Finish();
  });
}

}  // namespace kv::backup
