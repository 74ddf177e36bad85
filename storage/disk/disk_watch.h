// The rocksdb::Env for the server's local disk. It tracks operations in progress so that another
// thread can report a hang, and reserves file descriptors so that connections can't use them all.
#pragma once

#include <chrono>
#include <optional>
#include <string>

namespace rocksdb {
class Env;
}

namespace kv {

// Returns an Env like rocksdb::Env::Default() whose operations are visible to FindDiskHang and
// guarded by ThePinnedDirectory(). It creates directories with mode 0700 and is never destroyed.
rocksdb::Env* WatchedDisk();

// Reserves DescriptorBudget::reserved file descriptors. WatchedDisk() releases one when an open
// fails with EMFILE. Call it before accepting connections, and then periodically to refill the
// reserve.
void ReserveDescriptors();

struct DiskHang {
  std::chrono::seconds took;
  std::string text;  // A message without file names: "syncing the log has taken 5 s so far".
};

// Returns the longest-running operation on WatchedDisk(), if it has taken 5 seconds or more.
// Thread-safe, and never blocks on the disk.
std::optional<DiskHang> FindDiskHang();

}  // namespace kv
