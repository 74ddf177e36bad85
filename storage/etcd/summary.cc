#include "storage/etcd/summary.h"

#include <unordered_map>

#include "base/entry.h"
#include "base/fnv.h"
#include "base/status.h"
#include "proto/etcd/kv.pb.h"
#include "storage/etcd/bolt.h"

namespace kv {
namespace {

// A row of etcd's "key" bucket. To save memory, it holds only hashes of the user's key and of the
// row's ID. The ID is a 17-byte encoded revision, with an extra byte if the row is a deletion.
struct HashedRow {
  HashedRow(std::string_view row, std::string_view value)
      : revision(static_cast<Revision>(ReadBigEndian(row.substr(0, 8)))),
        id(Fnv1a(row)),
        deletes(row.size() == 18) {
    mvccpb::KeyValue pair;
    if (pair.ParseFromArray(value.data(), static_cast<int>(value.size()))) key = Fnv1a(pair.key());
  }
  Revision revision;
  uint64_t id;
  bool deletes;
  uint64_t key = 0;
};

absl::Status SummarizeRows(BoltReader& bolt, EtcdSummary& summary) {
  // Maps each key that exists at summary.revision to the ID of its row.
  std::unordered_map<uint64_t, uint64_t> live;
  ASSIGN_OR_RETURN(const std::vector<std::string> buckets, bolt.Buckets());
  for (const std::string& bucket : buckets) {
    summary.hash = Crc32c(bucket, summary.hash);
    const auto count = [&](std::string_view id, std::string_view value) {
      summary.hash = Crc32c(value, Crc32c(id, summary.hash));
      if (bucket == "meta" && id == "storageVersion") summary.version = value;
      if (bucket != "key") return absl::OkStatus();
      const HashedRow row(id, value);
      summary.last_row = row.revision;
      if (row.revision > summary.revision) return absl::OkStatus();
      live[row.key] = row.id;
      if (row.deletes) live.erase(row.key);
      return absl::OkStatus();
    };
    RETURN_IF_ERROR(bolt.Visit(bucket, count).status());
  }
  summary.keys = std::ssize(live);
  summary.keys_hash = Crc32c("key");
  const auto hash = [&](std::string_view id, std::string_view value) {
    const HashedRow row(id, value);
    // Match etcd's hash, which skips compacted rows that are no longer current. If no key is live,
    // etcd skips only the deletions at the compacted revision.
    const bool stale = live.empty() ? row.deletes && row.revision == summary.compacted
                                    : !live.contains(row.key) || live[row.key] != row.id;
    if (row.revision <= summary.revision && (row.revision > summary.compacted || !stale)) {
      summary.keys_hash = Crc32c(value, Crc32c(id, summary.keys_hash));
    }
    return absl::OkStatus();
  };
  return bolt.Visit("key", hash).status();
}

}  // namespace

absl::StatusOr<EtcdSummary> SummarizeEtcdFile(rocksdb::Env* env, const std::string& path,
                                              Revision revision) {
  // `verify` keeps the file locked until this function returns.
  const SnapshotExtractor verify = OpenSnapshotFile(env, path, {.history = false});
  ASSIGN_OR_RETURN(const SnapshotInfo info, verify({}));
  ASSIGN_OR_RETURN(std::optional<BoltReader> bolt, BoltReader::Open(env, path));
  if (!bolt || HasSnapshotFileHeader(env, path)) {
    return InvalidArgument("{} is not in etcd's format; convert it with \"kvctl snapshot convert\"",
                           path);
  }
  EtcdSummary summary{.revision = revision == 0 ? info.header.revision : revision,
                      .compacted = info.header.compacted,
                      .bytes = bolt->bytes()};
  const Revision oldest = std::max<Revision>(summary.compacted, 1);
  if (summary.revision < oldest || summary.revision > info.header.revision) {
    return InvalidArgument("{} contains only revisions {} to {}", path, oldest,
                           info.header.revision);
  }
  RETURN_IF_ERROR(SummarizeRows(*bolt, summary));
  return summary;
}

}  // namespace kv
