// Opens the source of a restore: a snapshot file of kvd or of etcd 3.4 to 3.7, or the database of a
// stopped etcd. A file of etcd becomes a snapshot of kvd with the same versions of keys, leases and
// users. The file is only read.
#pragma once

#include <string>

#include "absl/status/statusor.h"
#include "storage/snapshot/restore.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv {

struct ImportOptions {
  SumCheck check = SumCheck::kYes;
  // Whether older revisions are needed. They are not if the restore marks them as compacted.
  bool history = true;
  Checksums checksums = Checksums::kAllFiles;  // This option applies only to a file of etcd.
  OnProgress progress = IgnoreProgress;
  // True for the conversion of a directory (directory.h), which has checked etcd's log. Then
  // SnapshotInfo::sha256 is EtcdReader::ContentSum.
  bool converts = false;
};

// `path` may also be etcd's data directory. The returned extractor reads nothing before its first
// call. It then locks the file against etcd, and fails if an etcd has the file open. For a file of
// etcd, the number of keys is known only after the extraction.
SnapshotExtractor OpenSnapshotFile(rocksdb::Env* env, std::string path, ImportOptions options = {});

// Whether the file is a bbolt file, which may be damaged.
bool IsEtcdFile(rocksdb::Env* env, const std::string& path);

}  // namespace kv
