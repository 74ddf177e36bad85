// Measures the part of Mvcc::data_bytes that no compaction frees.
#pragma once

#include <cstddef>
#include <cstdint>

#include "absl/status/statusor.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// A lease's row in the database, and a little more: leases also take memory.
inline constexpr uint64_t kLeaseBytes = 32;

// Returns the size of the view's live keys, and of so many leases. It reads every key, but no value
// that is stored apart.
absl::StatusOr<uint64_t> LiveBytes(const View& view, size_t leases);

}  // namespace kv
