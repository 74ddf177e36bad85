// The real RocksDB for simulated members.
//
// RocksDB has threads of its own, and a seed does not determine how far they are. So that a seed
// replays, this database hides what depends on them:
//
// - A member responds at once if a row is in memory, and otherwise on another loop. Here
//   DatabaseView::GetFromMemory always finds the row.
// - A power loss draws a fate for each file with unsynced bytes, so the files of these threads
// change
//   the fate of the write-ahead log. Here each write to it is synced.
// - The use of memory decides when the log frees its buffers. Here it is 0.
#pragma once

#include <absl/status/statusor.h>

#include <memory>
#include <string>

#include "storage/db/database.h"

namespace kv::sim {

absl::StatusOr<std::unique_ptr<Database>> OpenReplayableRocksDatabase(
    rocksdb::Env* env, const std::string& path, const DatabaseOptions& options);

}  // namespace kv::sim
