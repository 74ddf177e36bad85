// Finds the keys that committed commands will look up, so that they can be loaded in advance.
#pragma once

#include <optional>
#include <span>
#include <vector>

#include "server/kv/command.h"
#include "server/replica/state_machine.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// Decodes the commands of a run of entries in groups, and loads the cached records of each group's
// keys into the CPU cache. Those cache misses are most of the cost of a small write.
class UpcomingCommands {
 public:
  // Both arguments must outlive this object.
  UpcomingCommands(const Mvcc& store, std::span<const Committed> run) : store_(store), rest_(run) {}

  // Returns the command of the next entry, or null if that entry is not a well-formed command. The
  // result is valid until the next call.
  const CommandView* Next();

 private:
  void DecodeGroup();

  const Mvcc& store_;
  std::span<const Committed> rest_;  // The entries after the current group.
  std::vector<std::optional<CommandView>> group_;
  size_t next_ = 0;  // An index into group_.
};

// Adds the single keys that the commands in `run` compare, put, delete or get. Ranges are left out,
// because RocksDB already reads ahead during a scan.
void AddUpcomingKeys(std::span<const Committed> run, ReadAhead& ahead);

}  // namespace kv
