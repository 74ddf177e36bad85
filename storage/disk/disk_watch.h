// The server's local disk. It tracks running operations, so that another thread can report a hang
// while it lasts. It also reserves file descriptors, so that connections cannot take them all.
#pragma once

#include <chrono>
#include <optional>
#include <string>

namespace rocksdb {
class Env;
}

namespace kv {

// The local file system, like rocksdb::Env::Default(). FindDiskHang sees the operations that go
// through it, and ThePinnedDirectory() guards them. New directories get the mode 0700. Never
// destroyed.
rocksdb::Env* WatchedDisk();

// Reserves DescriptorShares::kept file descriptors. WatchedDisk() releases one when an open fails
// with EMFILE. Call it before accepting connections, and then periodically to refill the reserve.
void KeepDescriptors();

struct DiskHang {
  std::chrono::seconds took;
  std::string text;  // A message without file names: "syncing the log has taken 5 s so far".
};

// Returns the longest-running operation on WatchedDisk(), if it has taken 5 seconds or more.
// Thread-safe, and never blocks on the disk.
std::optional<DiskHang> FindDiskHang();

}  // namespace kv
