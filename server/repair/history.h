// History is what a disk remembers about its damage across restarts: the open findings, and the
// times of its last repairs. Safety does not depend on it, so a damaged file counts as empty.
// Format: storage/README.md.
#pragma once

#include <string>

#include "absl/time/time.h"
#include "base/status.h"

namespace rocksdb {
class Env;
}

namespace kv::repair {

// For how long each new read must fail before a finding counts as damage.
absl::Duration TimeToConfirm(std::string_view finding);
// The pause before the next of these reads, if the last one has taken the time `took`.
absl::Duration PauseAfter(absl::Duration took);
// Whether `finding` should replace `known`, which may be empty. Wrong bytes say more than EIO.
bool SaysMore(std::string_view finding, std::string_view known);

struct History {
  std::string state_damage = {};  // Describes the damage of the state, if any.
  std::string log_damage = {};    // Describes the damage of the log or the identity, if any.
  bool diverged = false;  // The keys differ from the majority's, even if the files are intact.
  bool suspect = false;   // The damage came after two repairs in a day, so it is not repaired.
  absl::Time last_repair = absl::UnixEpoch();
  absl::Time repair_before = absl::UnixEpoch();

  bool damaged() const { return !state_damage.empty() || !log_damage.empty(); }
  bool unreadable() const;  // Whether a finding is an I/O error, which may pass.
  void CountRepair(absl::Time now);
  void UpdateSuspect(absl::Time now);  // Call it when `state_damage` or `log_damage` changes.

  // Fails only after an I/O error, because a diverged member must not forget that by chance.
  static absl::StatusOr<History> Read(rocksdb::Env* env, const std::string& path);
  absl::Status Write(rocksdb::Env* env, const std::string& path) const;  // Syncs the file.
  friend bool operator==(const History&, const History&) = default;
};

}  // namespace kv::repair
