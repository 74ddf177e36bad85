// Uploads a checkpoint of the state as a new base: first the files that the archive does not have
// yet, and then the manifest. One thread at a time; its functions block.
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
    std::string path;  // Of its directory. Each file is deleted once the archive has it.
    Point at;
    uint32_t hash = 0;  // View::HashState.
    absl::Time created = at.time;
    Term term = 0;  // The term of the entry `at`.
    std::string ancestors = {};
    uint64_t landmark = 0;
  };
  // Reuses only files that were first uploaded for one of the `recent` bases, or since the newest
  // base if that is one of them.
  static absl::StatusOr<BaseUpload> Begin(const Repository& repository,
                                          const Checkpoint& checkpoint,
                                          const std::vector<Base>& recent);

  // Uploads one file, or the manifest. Returns whether the base is complete. After an error, a new
  // upload finds the files of this one. Aborted: another member has made a base meanwhile.
  absl::StatusOr<bool> Step();

  const Base& base() const { return base_; }
  uint64_t bytes() const { return manifest_.snapshot.TotalBytes(); }
  uint64_t uploaded_bytes() const { return uploaded_bytes_; }

 private:
  BaseUpload(const Repository& repository, const Checkpoint& checkpoint)
      : repository_(repository), checkpoint_(checkpoint) {}
  absl::Status AddFile(const WrittenFile& written);

  Repository repository_;
  Checkpoint checkpoint_;
  std::vector<WrittenFile> files_;               // The files of the checkpoint.
  std::map<std::string, std::string> reusable_;  // Names of objects by the hash of their content.
  Repository::Files stored_;
  Base base_;
  BaseManifest manifest_;
  uint64_t uploaded_bytes_ = 0;
};

}  // namespace kv::backup
