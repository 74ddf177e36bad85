// Shrinks the caches of a member while its host is short of memory.
//
// The caches shrink when MemAvailable falls below 5% of MemTotal, and grow again above 10%. A
// container's memory limit is ignored here, because the caches are sized for it at startup.
#pragma once

#include <atomic>
#include <cstdint>

#include "storage/db/database.h"

namespace kv {
class KvBackend;
}

namespace kv::api {

// Not thread-safe.
class MemoryGuard {
 public:
  explicit MemoryGuard(KvBackend* backend) : backend_(backend) {}

  // Reads /proc/meminfo, and sets the size of the caches. Call it about once a second.
  void Measure();
  // MemAvailable at the last Measure, or 0 if it is unknown. Thread-safe.
  uint64_t available_bytes() const { return available_bytes_; }

 private:
  KvBackend* const backend_;
  CacheSize size_ = CacheSize::kFull;
  std::atomic<uint64_t> available_bytes_ = 0;
};

}  // namespace kv::api
