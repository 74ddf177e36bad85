// Runs a port's TLS handshakes on a dedicated thread, because a signature takes milliseconds and
// would delay every request on an event loop. Finished connections are passed to a callback.
//
// To bound memory, only a fixed number of handshakes run at once. An incoming handshake requests a
// slot when its ClientHello arrives. Free slots go to the waiting client addresses in round-robin
// order, newest handshake first, so that a new client never waits behind a backlog of stalled ones.
// If handshakes are waiting while at least half the slots have been held for over a second, the
// oldest stalled handshakes are closed.
//
// Thread-safe. The destructor closes open handshakes without a callback.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/descriptor.h"
#include "base/log_limit.h"
#include "base/runtime/fair_queue.h"
#include "base/runtime/runtime.h"
#include "base/socket_address.h"
#include "server/net/tls/credentials.h"
#include "server/net/tls/stream.h"

namespace kv::tls {

// A connection whose handshake is complete. Any bytes after the handshake are still in the socket.
struct Established {
  Descriptor socket;
  std::unique_ptr<Stream> stream = nullptr;  // Null if the connection does not use TLS.
};

class Handshaker {
 public:
  // The most memory that a hostile client can make a running handshake use.
  static constexpr size_t kBytesMax = 256 << 10;
  // The most input that a waiting handshake may have in its socket. A ClientHello has about 2 KiB.
  static constexpr size_t kWaitingBytesMax = 8 << 10;

  struct Options {
    size_t open_max = 128;     // Waiting plus running handshakes.
    size_t running_max = 128;  // The number of slots.
    // An incoming handshake has this long to send its ClientHello, and this long again to finish
    // once it has a slot.
    absl::Duration timeout = absl::Seconds(10);
    bool http2 = true;  // See Stream::Options.
    // Called on the handshaker's thread when a handshake is dropped to make room. May be null.
    std::function<void(const RemoteAddress&)> on_evicted = nullptr;
  };
  // `runtime` must be a ThreadRuntime. Both pointers must outlive the handshaker.
  Handshaker(Runtime* runtime, const Credentials* credentials, const Options& options);
  ~Handshaker();

  // Called once, on the handshaker's thread. A timeout is reported as DEADLINE_EXCEEDED.
  using Done = absl::AnyInvocable<void(absl::StatusOr<Established>) &&>;

  // Runs the server side of a handshake. With `plaintext_ok`, a connection without TLS is passed to
  // `done` as it is. Logs each failure reason at most every ten seconds, except for clients that
  // sent nothing, such as the probes of load balancers.
  void Accept(Descriptor socket, bool plaintext_ok, Done done);
  // Runs the client side of a handshake, offering Context::keys()[key] if it exists. Logs nothing.
  void Connect(Descriptor socket, std::string host, size_t key, absl::Duration timeout, Done done);

 private:
  struct Handshake;

  void Begin(std::unique_ptr<Handshake> handshake);
  void MakeRoom();
  void OnReady(uint64_t number);
  void RunNext();
  absl::StatusOr<bool> Advance(Handshake& handshake);
  void AskForSlot(Handshake& handshake);
  void FillSlots();
  void Evict(uint64_t number, const absl::Status& reason);
  void End(uint64_t number, const absl::Status& result);
  void Tick();

  Runtime* const runtime_;
  const Credentials* const credentials_;
  const Options options_;

  // Only the loop's thread uses the fields below.
  uint64_t last_number_ = 0;
  std::map<uint64_t, std::unique_ptr<Handshake>> open_;  // The key is the handshake's number.
  // Maps a client address to the numbers of its handshakes. No set is empty.
  using ByAddress = std::map<uint64_t, std::set<uint64_t>>;
  ByAddress by_address_;       // All handshakes.
  ByAddress waiting_;          // Those that wait for a slot.
  uint64_t last_served_ = 0;   // The address that last got a slot.
  size_t running_ = 0;         // The slots that are in use.
  FairQueue<uint64_t> ready_;  // Handshakes with socket events. Tick removes finished ones.
  bool run_posted_ = false;
  bool tick_posted_ = false;
  std::map<std::string, LogLimit> log_limits_;  // Keyed by error message (a small set).
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::tls
