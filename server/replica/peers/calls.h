// RPCs between members. All calls to one address share a connection; responses come in any order.
//
// The caller sends nothing until the callee has accepted the connection, so a call that fails
// before then certainly had no effect and returns UNAVAILABLE.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "server/replica/peers/connection.h"
#include "server/replica/peers/peer_port.h"

namespace kv {

inline constexpr std::string_view kAskMethod = "/kvd.internal.Peer/Ask";

// The caller's side: all calls to one address. Thread-safe.
class CallLink final : public Connection::Handler, public std::enable_shared_from_this<CallLink> {
 public:
  CallLink(std::shared_ptr<PeerPort> port, std::string target);

  void Call(const std::string& method, std::string request, absl::Duration timeout,
            Network::CallDone done);
  // Fails the calls whose deadline has passed. Returns whether any calls are still pending.
  bool Sweep(absl::Duration now);
  void Close();     // Fails all pending and future calls.
  bool outdated();  // Whether the connection uses a pre-shared key that is being rotated out.

 private:
  struct Pending {
    absl::Duration deadline;
    std::string method;
    std::string request;
    Network::CallDone done;
    bool sent = false;
  };
  using Calls = std::map<uint64_t, Pending>;  // Keyed by call ID.

  // Queues `call`. Returns an empty string on success, and otherwise the reason for rejecting it.
  // Sets `*dial` if a connection must be opened.
  std::string_view Queue(Pending& call, bool* dial);
  void Dial();
  void OnAccepted() override;
  void OnRoom() override;
  void OnMessage(std::string bytes) override;
  void OnEnd(const absl::Status& why) override;
  void SendQueued() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const std::shared_ptr<PeerPort> port_;
  const std::string target_;

  Mutex mutex_;
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  bool dialing_ ABSL_GUARDED_BY(mutex_) = false;  // Stays true while connected.
  std::shared_ptr<Connection> connection_ ABSL_GUARDED_BY(mutex_);
  bool accepted_ ABSL_GUARDED_BY(mutex_) = false;
  uint64_t next_id_ ABSL_GUARDED_BY(mutex_) = 1;
  Calls calls_ ABSL_GUARDED_BY(mutex_);
  uint64_t last_sent_ ABSL_GUARDED_BY(mutex_) = 0;  // The highest call ID sent so far.
  size_t unsent_ ABSL_GUARDED_BY(mutex_) = 0;
};

// The callee's side: the registry of RPC handlers. Thread-safe.
class CallTable : public std::enable_shared_from_this<CallTable> {
 public:
  explicit CallTable(size_t message_bytes_max) : message_bytes_max_(message_bytes_max) {}

  void Handle(const std::string& method, Network::Serve serve);
  std::shared_ptr<Connection::Handler> Accept(Connection& connection);

 private:
  class Session;

  std::shared_ptr<const Network::Serve> Find(const std::string& method);

  const size_t message_bytes_max_;
  Mutex mutex_;
  std::map<std::string, std::shared_ptr<const Network::Serve>> handlers_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
