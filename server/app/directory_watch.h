// Restarts kvd when --data-dir no longer refers to the directory that kvd opened (see
// storage/disk/pinned_directory.h). Keeps the new process from bootstrapping a cluster there, and
// later processes from returning to the old directory (abandoned_directory.h).
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "server/app/config/config.h"

namespace kv {

// Binds the data directory's path to the directory that it refers to now, for the life of the
// process. Adds a warning to `config` if /proc is missing, which weakens this protection.
void PinDataDirectory(Config& config);

// Restarts the process if the data directory was replaced, moved or emptied. Call it before exiting
// with an error, because the init system's restart would bootstrap in an empty directory.
void RestartIfDirectoryIsLost();

// Records which directory the member is using, so that kvd won't automatically return to it after
// it has restarted itself onto another one. Call it once the directory is locked.
void RememberDataDirectory(const Config& config);

class DirectoryWatch {
 public:
  explicit DirectoryWatch(const Config& config);

  // Fails if the member must not start, because it has abandoned the directory's files.
  absl::Status CheckNotAbandoned() const;
  // Returns a message that tells the operator why kvd is waiting. Use it if MustAwaitData() is
  // true.
  std::string DescribeWait() const;
  // Restarts the process if the directory has changed, or if the awaited data has arrived. Call it
  // about once a second. Blocks on the disk. A `serving` member keeps running after its files were
  // deleted, because its keys can only be exported while those files are open.
  void Check(bool serving);

 private:
  std::string DescribeAbandonedFiles(std::string_view after_mount) const;

  const std::string root_;
  const std::string data_dir_;
  // True if the member once used this directory, but may have run on another one since.
  const bool was_abandoned_;
  std::optional<uint64_t> awaited_bytes_;  // The size of the awaited data at the last Check.
};

}  // namespace kv
