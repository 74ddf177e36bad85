// Measures the part of Mvcc::data_bytes that no compaction frees.
#pragma once

#include <cstddef>
#include <cstdint>

#include "absl/status/statusor.h"
#include "storage/mvcc/mvcc.h"

namespace kv {

// The size charged for a lease: its row in the database, plus a little for its memory.
inline constexpr uint64_t kLeaseBytes = 32;

// Returns the size of the live keys and their values, plus kLeaseBytes for each of the `leases`. It
// scans every key, but doesn't load out-of-line values.
absl::StatusOr<uint64_t> LiveBytes(const View& view, size_t leases);

}  // namespace kv
