#include "server/api/limits/memory_guard.h"

#include <spdlog/spdlog.h>

#include <fstream>
#include <string>

#include "server/kv/kv_backend.h"

namespace kv::api {

void MemoryGuard::Measure() {
  uint64_t total = 0;  // Both numbers are in KiB.
  uint64_t available = 0;
  std::ifstream file("/proc/meminfo");
  for (std::string word; file >> word && word != "MemAvailable:";) {
    if (word == "MemTotal:") file >> total;
  }
  if (!(file >> available)) return;
  available_bytes_ = available << 10;
  if (size_ == CacheSize::kFull && available < total / 20) {
    spdlog::warn(
        "the host is low on memory ({} of {} MiB available); shrinking the caches to 25%, which "
        "may slow down reads",
        available >> 10, total >> 10);
    size_ = CacheSize::kQuarter;
  } else if (size_ == CacheSize::kQuarter && available > total / 10) {
    spdlog::info("the host is no longer low on memory ({} MiB available); restoring the cache size",
                 available >> 10);
    size_ = CacheSize::kFull;
  }
  backend_->SetCacheSize(size_);
}

}  // namespace kv::api
