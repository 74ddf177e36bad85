// Tracks the other clusters whose backups share this cluster's URL (README.md, "Other clusters").
// The Uploader owns it, and calls it only on its own loop.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <vector>

#include "server/ops/backup/options.h"
#include "storage/backup/succession.h"

namespace kv::backup {

class OtherClusters {
 public:
  explicit OtherClusters(const Parts& parts) : parts_(parts) {}

  // Rereads the store if a refresh is due. Blocks. Keeps the previous results after an error,
  // because a problem in another cluster's folder must not stop this cluster's uploads.
  void Refresh(const Keyring& keys);

  // Returns `relations`, updated for a `head` object that the leader is about to write.
  Relations Update(Relations relations) const;

  // The other clusters that have uploaded to this URL during this cluster's lifetime.
  std::vector<uint64_t> Concurrent() const { return {concurrent_.begin(), concurrent_.end()}; }
  // The other backups that would prevent an automatic restore of `own`.
  std::vector<uint64_t> Competing(const ClusterBackup& own) const;

 private:
  void ReadHead(uint64_t id, const Keyring& keys, bool is_new);

  const Parts& parts_;
  std::optional<std::vector<uint64_t>> listed_;  // The other clusters' IDs, once listed.
  std::map<uint64_t, BackupHead> heads_;
  std::set<uint64_t> concurrent_;
  absl::Duration next_read_;  // The uptime at which all `head` objects are read again.
};

}  // namespace kv::backup
