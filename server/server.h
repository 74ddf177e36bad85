// The kvd server process without its main function: a Node with its peer, client and admin ports,
// and the log.
//
// The admin port opens at once, the peer port once the data directory is locked, and the client
// port once the process is a member of a cluster. They close in the reverse order
// (server/README.md, "Stopping").
#pragma once

#include <functional>
#include <memory>

#include "absl/status/status.h"
#include "server/config/config.h"

namespace kv {

class Server {
 public:
  // Calls `ended` at most once, from any thread, if the process must exit by itself. The exit
  // status is 1 if it cannot start, and 0 if the member was removed from its cluster. The reason is
  // in the log. `ended` must not block. After a failed write to the disk, the process exits at once
  // instead. The log must be open (process_log.h).
  Server(Config config, std::function<void(int exit_status)> ended);
  ~Server();
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  // Returns once the admin port is open and continues in the background. The log line "ready to
  // serve client requests" marks the end of the startup.
  absl::Status Start();

  // Applies and logs changed settings that can change at run time (Flag::reloads). Do not call it
  // after Stop.
  void Reload(const Config& now);

  // Shuts down in the background and then calls `stopped` from another thread. First it waits for
  // the permit to stop or the removal from the cluster, if configured (cluster/stopping.h). Then it
  // finishes requests in flight, transfers leadership and closes the log. Call it once, in any
  // state. Acknowledged writes are safe even if the process is killed instead.
  void Stop(std::function<void()> stopped);
  // Ends the waits at the beginning of Stop. Returns false if they are already over.
  bool SkipWaits();

 private:
  class Running;
  std::unique_ptr<Running> running_;
};

}  // namespace kv
