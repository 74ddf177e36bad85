// The local disk of the server. It is watched, so that a disk that hangs can be reported while it
// hangs: the thread that waits for the disk cannot do that. And it keeps file descriptors back, so
// that connections cannot take them all.
#pragma once

#include <chrono>
#include <optional>
#include <string>

namespace rocksdb {
class Env;
}

namespace kv {

// The local file system, like rocksdb::Env::Default(). FindDiskHang sees the operations that go
// through it. New directories get the mode 0700. Never destroyed.
rocksdb::Env* WatchedDisk();

// Takes DescriptorShares::kept descriptors for WatchedDisk(). If the process has no other left,
// opening a file uses one of them. Call it before connections are accepted, and then regularly,
// because it replaces the used ones as soon as it can.
void KeepDescriptors();

struct DiskHang {
  std::chrono::seconds took;
  std::string text;  // For example "syncing the log has taken 5 s so far". Names no files.
};

// The operation on WatchedDisk() that has been running for longest, if that is 5 seconds or more.
// Any thread; never blocks on the disk.
std::optional<DiskHang> FindDiskHang();

}  // namespace kv
