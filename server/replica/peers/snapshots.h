// Sends and receives snapshots. Each snapshot has its own connection, so it doesn't delay other
// messages, and flow control slows the sender to the speed of the receiver's disk. Partly received
// snapshots are deleted. Thread-safe.
#pragma once

#include <memory>
#include <set>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "server/replica/peers/connection.h"
#include "server/replica/peers/peer_port.h"

namespace kv {

inline constexpr std::string_view kSnapshotMethod = "/kvd.internal.Peer/SendSnapshot";

// Sends the snapshot's files to the member `to` at `url`, and calls `done`.
void SendSnapshot(const std::shared_ptr<PeerPort>& port, const PeerAddress& to,
                  const std::string& url, const raft::Envelope& offer, Snapshot snapshot,
                  Network::SnapshotDone done);

class SnapshotReceivers : public std::enable_shared_from_this<SnapshotReceivers> {
 public:
  explicit SnapshotReceivers(std::shared_ptr<PeerPort> port) : port_(std::move(port)) {}

  std::shared_ptr<Connection::Handler> Accept(Connection& connection);

 private:
  class Download;

  const std::shared_ptr<PeerPort> port_;
  Mutex mutex_;
  // The members that are sending a snapshot. Each may send only one at a time.
  std::set<MemberId> senders_ ABSL_GUARDED_BY(mutex_);
  uint64_t next_ ABSL_GUARDED_BY(mutex_) = 1;  // Names the next directory in incoming/.
};

}  // namespace kv
