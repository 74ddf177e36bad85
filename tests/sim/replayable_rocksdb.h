// The real RocksDB for simulated members.
//
// Whether a row is in RocksDB's memory depends on how far its own threads have got with a flush. A
// member responds at once from memory, and otherwise on another loop, so a seed would not replay.
// Here DatabaseView::GetFromMemory always finds the row.
#pragma once

#include <absl/status/statusor.h>

#include <memory>
#include <string>

#include "storage/database.h"

namespace kv::sim {

absl::StatusOr<std::unique_ptr<Database>> OpenReplayableRocksDatabase(
    rocksdb::Env* env, const std::string& path, const DatabaseOptions& options);

}  // namespace kv::sim
