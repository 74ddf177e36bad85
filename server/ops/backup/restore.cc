#include "server/ops/backup/restore.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "base/sha256.h"
#include "base/status.h"

namespace kv::backup {
namespace {

// Raises `highest` to the last revision in the backup. It checks the names of the bases and
// segments as well as the `head` object, which may be missing or stale. Nothing is authenticated,
// because overestimating is safe.
absl::Status RaiseToEndOf(const Repository& repository, Revision& highest) {
  ASSIGN_OR_RETURN(const Repository::HeadResult found, repository.ReadHead());
  const Point last = found.head ? found.head->last : Point();
  highest = std::max(highest, last.revision);
  ASSIGN_OR_RETURN(const auto bases, repository.ListBases());
  for (const Base& base : bases) highest = std::max(highest, base.at.revision);
  ASSIGN_OR_RETURN(const auto segments, repository.ListSegments(last.index));
  for (const Segment& segment : segments) highest = std::max(highest, segment.to.revision);
  return absl::OkStatus();
}

}  // namespace

absl::Status BeginAboveClusters(ObjectStore& store, RestoreOptions& options) {
  const absl::StatusOr<std::vector<uint64_t>> clusters = ListClusters(store);
  absl::Status status = absl::IsNotFound(clusters.status()) ? absl::OkStatus() : clusters.status();
  for (const uint64_t id : clusters.value_or(std::vector<uint64_t>())) {
    status.Update(RaiseToEndOf({&store, id, Keyring()}, options.above));
  }
  // Cap the revision, so that a forged object name with a huge revision cannot fail the restore.
  options.above = std::min(options.above, kRevisionMax / 2);
  if (status.ok()) return status;
  return MakeStatus(status.code(),
                    "the restored cluster may reuse the revisions of another cluster under {}: {}",
                    store.UrlOf(""), Message(status));
}

SnapshotExtractor ReadRepository(Planner& planner, ReplayOptions options) {
  return [&planner, options](const std::string& target) mutable -> absl::StatusOr<SnapshotInfo> {
    SnapshotInfo info;
    info.header.cluster_id = planner.repository().cluster_id();
    // An empty `target` asks only for a check of the source, so plan the restore without running
    // it.
    if (target.empty()) {
      ASSIGN_OR_RETURN(const Plan plan, planner.Choose(options.target));
      info.header.revision = plan.end.revision;
      info.extracted_bytes = plan.stored_bytes();
      return info;
    }
    options.directory = target + ".replay";
    ASSIGN_OR_RETURN(const std::unique_ptr<Replay> replay, Replay::Run(planner, options));
    RETURN_IF_ERROR(CheckCanApply("the backup", replay->store().cluster_version(),
                                  options.max_cluster_version));
    ASSIGN_OR_RETURN(const KvBackend::SnapshotCopy copied, replay->backend().Copy(target));
    info.header.cluster_version = copied.cluster_version;
    info.header.revision = copied.head.revision;
    info.header.keys = copied.head.keys;
    info.sha256 = HexSha256(fmt::format("{} {} {}", info.header.cluster_id,
                                        copied.head.applied.index, copied.head.digest));
    info.warnings = planner.ignored();
    for (const std::string& corruption : planner.corruption()) {
      info.warnings.push_back(corruption + "; the restore did not need it");
    }
    return info;
  };
}

SnapshotExtractor WithVersionCheck(SnapshotExtractor read, uint32_t newest) {
  return
      [read = std::move(read), newest](const std::string& target) -> absl::StatusOr<SnapshotInfo> {
        ASSIGN_OR_RETURN(SnapshotInfo info, read(target));
        RETURN_IF_ERROR(CheckCanApply("the backup", info.header.cluster_version, newest));
        return info;
      };
}

std::string DescribePlan(const Repository& repository, const Plan& plan) {
  return fmt::format(
      "cluster {:x} up to {}, from the base at {} and {} log entries after it; {:.1f} MB to "
      "download",
      repository.cluster_id(), PointText(plan.end), PointText(plan.base.at),
      plan.end.index - plan.base.at.index, static_cast<double>(plan.stored_bytes()) / 1e6);
}

}  // namespace kv::backup
