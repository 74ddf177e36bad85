// Opens the source of a restore: a snapshot file from kvd or etcd 3.4 to 3.7, or the database of a
// stopped etcd. An etcd file is converted to a kvd snapshot with the same key versions, leases and
// users. It is fully verified before anything is written, and is never modified.
#pragma once

#include <string>

#include "absl/status/statusor.h"
#include "storage/snapshot/restore.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv {

struct ImportOptions {
  CheckSha256 check = CheckSha256::kYes;
  // Whether to import old revisions. They aren't needed if the restore marks them as compacted.
  bool history = true;
  Checksums checksums = Checksums::kAllFiles;  // Applies only to etcd files.
  OnProgress progress = IgnoreProgress;
  // Set by the in-place conversion (directory.h), which has already checked etcd's WAL. In that
  // case SnapshotInfo::sha256 is EtcdReader::ContentSha256.
  bool converts = false;
};

// `path` may also be an etcd data directory. The extractor does no I/O until its first call, when
// it takes etcd's file lock and fails if etcd is running. For an etcd file, the number of keys is
// known only after extraction.
SnapshotExtractor OpenSnapshotFile(rocksdb::Env* env, std::string path, ImportOptions options = {});

// Whether the file is in bbolt format. Returns true for a corrupt bbolt file too.
bool IsEtcdFile(rocksdb::Env* env, const std::string& path);

}  // namespace kv
