// What a node needs from the process that runs it: a log, and ways to end or restart the process.
// Server implements it for kvd. The simulation and the tests run several nodes in one process, and
// give each its own implementation.
#pragma once

#include <string_view>

#include "absl/status/status.h"

namespace kv {

enum class LineLevel { kInfo, kWarn };

// Log, Fatal and DiskFull may be called on any thread, and the others on the node's loop. The
// functions that end the process may return. The node then sends nothing that other members could
// rely on.
class ProcessHooks {
 public:
  virtual ~ProcessHooks() = default;

  virtual void Log(LineLevel level, std::string_view line) = 0;

  // The process must exit, for example after a disk failure.
  virtual void Fatal(std::string_view message) = 0;
  // Called instead of Fatal when a write has failed because the disk is full.
  virtual void DiskFull(std::string_view message) { Fatal(message); }
  // The disk has recorded the member's removal, so the process may shut down in an orderly way.
  virtual void Removed(std::string_view message) { Fatal(message); }
  // The process must start again at once, as after a crash.
  virtual void Restart(std::string_view message) { Fatal(message); }

  // The data directory is locked and the identity is read, so the process may open its peer port.
  // Called once, before any traffic. An error fails the start.
  virtual absl::Status OnDiskLocked() { return absl::OkStatus(); }
  // The cluster was given up for another one. The process stays up, but must stop serving clients.
  virtual void OnSuperseded() {}
};

}  // namespace kv
