// Converts a snapshot file or a state to etcd's format, with all key versions, leases and users.
#pragma once

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv {

class View;

inline constexpr char kEtcdFormatLacksQuotas[] =
    "the backup lacks the quotas of prefixes, because etcd's format has none; to keep them, "
    "declare them in the settings, or use a backup with --snapshot-format=kvd";

// Verifies the snapshot file `path`, and writes the new file `target`, which etcdutl 3.6 and 3.7
// restore. The file appears only when it is complete and durable. Meanwhile the directory
// `target`.part holds the extracted snapshot, a sorted copy of its keys, and the new file. Memory
// is bounded. Returns the description of the snapshot file. Blocks.
absl::StatusOr<SnapshotInfo> ConvertToEtcd(rocksdb::Env* env, const std::string& path,
                                           const std::string& target, const OnProgress& progress);

// Streams the same file from a view of the newest revision, without storing it. The new directory
// `scratch` gets a sorted copy of the keys, with the values below kApartBytesMin. It grows only in
// kSortingStep. The result owns the directory. After an error, the caller removes it. Blocks.
inline constexpr std::string_view kSortingStep = "sorting";
absl::StatusOr<std::unique_ptr<SnapshotFileSource>> ExportToEtcd(rocksdb::Env* env,
                                                                 const View& view,
                                                                 const std::string& scratch,
                                                                 const OnProgress& progress);

}  // namespace kv
