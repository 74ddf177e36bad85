#include "server/ops/backup/other_clusters.h"

#include <spdlog/spdlog.h>

#include <algorithm>
#include <functional>
#include <limits>
#include <utility>

#include "storage/backup/old_heads.h"

namespace kv::backup {
namespace {

// The other clusters' `head` objects are reread after this many backup intervals.
constexpr int kReadHeadsIntervals = 6;

}  // namespace

void OtherClusters::Refresh(const Keyring& keys) {
  const absl::Duration now = parts_.runtime.Uptime();
  const bool is_due = now >= next_read_;
  // The leader lists the store in every round, so that it quickly notices a cluster that was
  // restored as a drill. If this cluster were lost before recording that one, the drill would be
  // mistaken for its successor.
  if (!is_due && !parts_.replica.leading()) return;
  const auto is_own = std::bind_front(IsSameCluster, parts_.replica.cluster_id());
  const auto skip_check = [&](uint64_t id) {
    return is_own(id) || (!is_due && listed_ && std::ranges::binary_search(*listed_, id));
  };
  const absl::StatusOr<std::vector<uint64_t>> found =
      ListClusters(*parts_.options.store, skip_check);
  if (!found.ok() && !absl::IsNotFound(found.status())) return;
  std::vector<uint64_t> ids = found.value_or(std::vector<uint64_t>());
  std::erase_if(ids, is_own);
  std::ranges::sort(ids);
  if (!is_due && listed_ == ids) return;
  next_read_ = now + kReadHeadsIntervals * parts_.options.interval;
  const auto is_gone = [&ids](uint64_t id) { return !std::ranges::binary_search(ids, id); };
  std::erase_if(concurrent_, is_gone);
  std::erase_if(heads_, [&is_gone](const auto& known) { return is_gone(known.first); });
  for (const uint64_t id : ids) {
    const bool is_new = listed_ && !std::ranges::binary_search(*listed_, id);
    ReadHead(id, keys, is_new);
  }
  listed_ = std::move(ids);
}

// Reads the `head` object of cluster `id`, and warns if that cluster has run concurrently with this
// one. The object is used even if it can't be authenticated, because that cluster may have another
// key.
void OtherClusters::ReadHead(uint64_t id, const Keyring& keys, bool is_new) {
  const Repository repository(parts_.options.store, id, keys);
  const absl::StatusOr<Repository::HeadResult> found = repository.ReadHead();
  if (!found.ok() || !found->head) return;
  const ClusterBackup other{id, *found->head};
  // A head without `relations` doesn't say which clusters its writer has seen, so that cluster
  // counts as concurrent if its backup is new or has advanced.
  const bool has_uploaded =
      is_new || (heads_.contains(id) && heads_.at(id).last != other.head.last);
  heads_[id] = other.head;
  const bool is_concurrent =
      other.head.relations ? HasSeen(other, parts_.replica.cluster_id()) : has_uploaded;
  if (is_concurrent && concurrent_.insert(id).second) {
    spdlog::warn(
        "backup: cluster {:x} has also uploaded to this URL; give each cluster its own "
        "--backup-url, then move {} out of the backup if that cluster is a copy",
        id, repository.UrlOf(""));
  }
}

Relations OtherClusters::Update(Relations relations) const {
  const uint64_t own = parts_.replica.cluster_id();
  const auto restore = RestoreRecord::Read(parts_.kv_store.Latest(), own);
  if (restore) relations.sources = restore->sources;
  // Record --restore-from as used only if this cluster was restored; otherwise the flag is meant
  // for a future restore.
  const bool was_restored = restore || SeemsRestored(parts_.kv_store.Latest().revision());
  if (was_restored && parts_.options.restore_setting != 0) {
    relations.restore_setting = parts_.options.restore_setting;
  }
  // Record at most kSeenMax other clusters. Prefer those with the highest revisions, which are the
  // newest, because a restored cluster starts above all others.
  std::vector<uint64_t> seen = listed_.value_or(std::vector<uint64_t>());
  std::ranges::sort(seen, std::greater(), [this](uint64_t id) {
    return std::pair(
        heads_.contains(id) ? heads_.at(id).last.revision : std::numeric_limits<Revision>::max(),
        id);
  });
  for (const uint64_t id : relations.seen) {
    if (std::ranges::count(seen, id) == 0) seen.push_back(id);
  }
  seen.resize(std::min(seen.size(), Relations::kSeenMax));
  relations.seen = std::move(seen);
  return relations;
}

std::vector<uint64_t> OtherClusters::Competing(const ClusterBackup& own) const {
  if (!parts_.options.restores_automatically || own.head.restorable.index == 0) return {};
  std::vector<ClusterBackup> all = {own};
  for (const auto& [id, head] : heads_) all.push_back({id, head});
  std::vector<uint64_t> competing = FindCandidates(all);
  std::erase_if(competing, [&](uint64_t id) { return id == own.id || concurrent_.contains(id); });
  return competing;
}

}  // namespace kv::backup
