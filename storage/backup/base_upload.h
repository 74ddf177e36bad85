// Uploads a state checkpoint as a new base backup: first the files that the backup does not have
// yet, and then the manifest. Not thread-safe. The functions block.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "storage/backup/repository.h"
#include "storage/disk/checked_file.h"

namespace kv::backup {

class BaseUpload {
 public:
  struct Checkpoint {
    rocksdb::Env* env = nullptr;
    std::string path;  // The checkpoint's directory. Each file is deleted once the backup has it.
    Point at;
    uint32_t hash = 0;  // The result of View::HashState.
    absl::Time created = at.time;
    Term term = 0;  // The term of the entry `at`.
    std::string ancestors = {};
    uint64_t landmark = 0;
  };
  // Starts an upload. `recent` lists the bases that are new enough to share files with this one: a
  // stored file is reused only if it was first uploaded for one of them. If the newest base is in
  // `recent`, files left by later unfinished uploads are reused too.
  static absl::StatusOr<BaseUpload> Begin(const Repository& repository,
                                          const Checkpoint& checkpoint,
                                          const std::vector<Base>& recent);

  // Uploads one file, or the manifest. Returns whether the base is complete, or Aborted if another
  // member finished a base first. After an error, a new BaseUpload can reuse the uploaded files.
  absl::StatusOr<bool> Step();

  const Base& base() const { return base_; }
  uint64_t bytes() const { return manifest_.snapshot.TotalBytes(); }
  uint64_t uploaded_bytes() const { return uploaded_bytes_; }

 private:
  BaseUpload(const Repository& repository, const Checkpoint& checkpoint)
      : repository_(repository), checkpoint_(checkpoint) {}
  absl::Status AddFile(const ExpectedFile& written);

  Repository repository_;
  Checkpoint checkpoint_;
  std::vector<ExpectedFile> files_;
  std::map<std::string, std::string> reusable_;  // Maps a content hash to the name of its object.
  Repository::Files stored_;
  Base base_;
  BaseManifest manifest_;
  uint64_t uploaded_bytes_ = 0;
};

}  // namespace kv::backup
