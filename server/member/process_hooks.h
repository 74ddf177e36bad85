// What a node needs from the process that runs it: a log, and ways to end or restart the process.
// Server implements it for kvd. The simulation and the tests run several nodes in one process, and
// give each its own implementation.
#pragma once

#include <string>
#include <string_view>

#include "absl/status/status.h"

namespace kv {

enum class LineLevel { kInfo, kWarn };

// Log, Fatal and DiskFull may be called on any thread; the others are called on the node's loop. A
// hook that is meant to end the process may return instead, as in tests. The node then sends
// nothing more that other members could rely on.
class ProcessHooks {
 public:
  virtual ~ProcessHooks() = default;

  virtual void Log(LineLevel level, std::string_view line) = 0;

  // The process must exit, for example after a disk failure.
  virtual void Fatal(std::string_view message) = 0;
  // Called instead of Fatal when a write has failed because the disk is full.
  virtual void DiskFull(std::string_view message) { Fatal(message); }
  // The member's removal is recorded on disk, so the process may shut down gracefully.
  virtual void Removed(std::string_view message) { Fatal(message); }
  // The process must restart immediately, as if it had crashed.
  virtual void Restart(std::string_view message) { Fatal(message); }

  // The data directory is locked and the identity is read, so the process may open its peer port.
  // Called once, before any traffic. An error fails the start.
  virtual absl::Status OnDiskLocked() { return absl::OkStatus(); }
  // If joining through the peer port would bypass the client port's access control, returns the
  // reason and the fix, and otherwise "". `auth_enabled` is the state of the store.
  virtual std::string WhyPeerPortIsWeaker(bool /*auth_enabled*/) const { return {}; }
  // Another cluster has superseded this one. The process stays up but must stop serving clients.
  virtual void OnSuperseded() {}
};

}  // namespace kv
