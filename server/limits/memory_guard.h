// Shrinks the caches of a member while its machine is short of memory.
//
// A shortage begins when less than a twentieth of the machine's memory is available, and ends when
// a tenth is. The limit of a container does not matter here, because the caches are a share of it
// from the start.
#pragma once

#include "storage/db/database.h"

namespace kv {
class KvMachine;
}

namespace kv::api {

// Not thread-safe.
class MemoryGuard {
 public:
  explicit MemoryGuard(KvMachine* machine) : machine_(machine) {}

  // Reads /proc/meminfo, and sets the size of the caches. Call it about once a second.
  void Measure();

 private:
  KvMachine* const machine_;
  CacheSize size_ = CacheSize::kFull;
};

}  // namespace kv::api
