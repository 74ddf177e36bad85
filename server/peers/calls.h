// Calls by name. One connection for each address carries all calls; answers come in any order.
//
// The caller sends nothing before the callee has accepted the connection. So a call that fails
// earlier certainly had no effect, and its error is UNAVAILABLE.
#pragma once

#include <deque>
#include <map>
#include <memory>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "server/peers/connection.h"
#include "server/peers/peer_port.h"

namespace kvd::internal {
class CallAnswer;
}  // namespace kvd::internal

namespace kv {

inline constexpr std::string_view kAskMethod = "/kvd.internal.Peer/Ask";

// The caller's side: all calls to one address. Thread-safe.
class CallLink : public std::enable_shared_from_this<CallLink> {
 public:
  CallLink(std::shared_ptr<PeerPort> port, std::string target);

  void Call(const std::string& method, std::string request, absl::Duration deadline,
            Network::CallDone done);
  // Fails the calls whose deadline has passed. Returns whether others are still open.
  bool Sweep(absl::Duration now);
  void Close();     // Fails all calls, also later ones.
  bool outdated();  // See Connection.

 private:
  class Stream;
  struct Pending {
    uint64_t number = 0;
    absl::Duration deadline;
    std::string method;
    std::string request;
    Network::CallDone done;
  };

  // Takes `call` and returns an empty string, or returns the reason why not. Sets `dial` if a
  // connection must be opened.
  std::string_view Queue(Pending& call, bool* dial);
  void Dial();
  void OnAccepted();
  void OnRoom();
  void OnAnswer(kvd::internal::CallAnswer& answer);
  void OnEnd(const absl::Status& why);
  void SendQueued() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_);

  const std::shared_ptr<PeerPort> port_;
  const std::string target_;

  Mutex mutex_;
  bool closed_ ABSL_GUARDED_BY(mutex_) = false;
  bool dialing_ ABSL_GUARDED_BY(mutex_) = false;  // Or connected.
  std::shared_ptr<Connection> connection_ ABSL_GUARDED_BY(mutex_);
  bool accepted_ ABSL_GUARDED_BY(mutex_) = false;
  uint64_t next_number_ ABSL_GUARDED_BY(mutex_) = 1;
  std::deque<Pending> unsent_ ABSL_GUARDED_BY(mutex_);
  std::map<uint64_t, Pending> sent_ ABSL_GUARDED_BY(mutex_);
};

// The callee's side: the functions that other processes may call. Thread-safe.
class CallTable : public std::enable_shared_from_this<CallTable> {
 public:
  explicit CallTable(size_t message_bytes_max) : message_bytes_max_(message_bytes_max) {}

  void Handle(const std::string& method, Network::Serve serve);
  std::unique_ptr<Connection::Handler> Accept(Connection& connection);

 private:
  class Session;

  std::shared_ptr<const Network::Serve> Find(const std::string& method);

  const size_t message_bytes_max_;
  Mutex mutex_;
  std::map<std::string, std::shared_ptr<const Network::Serve>> serves_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
