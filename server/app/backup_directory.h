// Detects that the share of a file:// backup is not mounted when a member starts.
//
// A bare mount point looks like a backup that hasn't begun yet. To tell them apart, the member
// records in its data directory when it last saw the backup change, and accepts only a directory
// with a backup that is at least as recent. The times are the share's own modification times, so
// the member's clock doesn't matter. All functions block.
#pragma once

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "storage/disk/files.h"

namespace kv {

class BackupDirectory {
 public:
  // `url` begins with file://. A missing directory counts as unmounted unless `may_create` is true,
  // which suits pods, because Kubernetes mounts all volumes before it starts them.
  BackupDirectory(rocksdb::Env* env, std::string url, const std::string& data_dir, bool may_create);

  // Fails if the directory is missing, or lacks the backup that this member saw there. Thread-safe.
  absl::Status CheckMounted() const;
  // Records the state of the timeline's folder. Only one thread may call it, and only while the
  // member holds the data directory's lock.
  void Remember(uint64_t timeline);

 private:
  rocksdb::Env* const env_;
  const std::string url_;
  const std::string directory_;
  const std::string record_path_;
  const bool may_create_;
  uint64_t recorded_time_ = 0;
  bool has_warned_ = false;
};

}  // namespace kv
