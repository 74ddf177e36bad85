// The settings of the continuous backup, and the things outside of it that it uses.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "absl/time/time.h"
#include "base/status.h"
#include "server/kv/kv_machine.h"
#include "server/replica/replica.h"
#include "storage/backup/repository.h"

namespace kv::backup {

// Its functions may be called from any thread.
struct Options {
  ObjectStore* store = nullptr;  // Null: there is no continuous backup. Outlives the node.
  // --backup-url and --backup-key-file, for the commands that a recovery plan prints.
  std::string url;
  std::string key_file;
  std::function<absl::StatusOr<Keyring>()> read_keys;  // For each round.
  std::function<absl::Time()> now;                     // The time of day. It may jump.
  // How much more the data directory may hold before the member must refuse writes. May block.
  std::function<uint64_t()> spare_bytes;
  // Restores the newest state of this cluster's archive in `directory`, verifies it, and records
  // that in the archive. Blocks, but gives up soon after `wanted` has returned false. DataLoss: the
  // archive is damaged.
  std::function<absl::Status(uint64_t cluster_id, const std::string& directory,
                             const std::function<bool()>& wanted)>
      verify;

  absl::Duration interval = absl::Seconds(10);
  absl::Duration retention = absl::Hours(7 * 24);
  absl::Duration verify_interval = absl::Hours(24);  // Zero: never.
  absl::Duration sign_of_life_interval = absl::Minutes(5);
  size_t segment_bytes = size_t{4} << 20;  // A segment ends with the entry that reaches this.
  uint64_t journal_bytes_max = uint64_t{1} << 30;

  // Rounded up, so that a restore to a time never includes a write that was sent after it.
  int64_t NowMillis() const { return absl::ToUnixMillis(now()) + 1; }
};

// The references outlive the Uploader.
struct Parts {
  const Options& options;
  Runtime& runtime;
  Replica& replica;
  KvMachine& machine;
  rocksdb::Env* env = nullptr;
  std::string directory;  // For temporary files. It exists, and is emptied at each start.

  absl::Time Now() const { return absl::FromUnixMillis(options.NowMillis()); }
  // For AppliedState::time_ms, which a leader of 0.1.0 without --backup-url does not set.
  absl::Time TimeOrNow(int64_t time_ms) const {
    return time_ms != 0 ? absl::FromUnixMillis(time_ms) : Now();
  }
  Point PointOf(const AppliedState& state) const {
    return {state.applied.index, state.revision, TimeOrNow(state.time_ms)};
  }
  absl::StatusOr<Repository> OpenRepository(uint64_t timeline) const {
    ASSIGN_OR_RETURN(Keyring keys, options.read_keys());
    return Repository(options.store, timeline, std::move(keys));
  }
};

}  // namespace kv::backup
