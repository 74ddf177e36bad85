// Runs the TLS handshakes of one port on a thread of its own, and hands over finished connections.
// A signature takes milliseconds, which would delay all requests of a loop.
//
// Only a limited number of handshakes run, because they need memory. The others wait in a
// FairQueue, and a newer handshake never ends one that runs. Half of the places are reserved for
// addresses with few handshakes, so that neither a crowd nor an attack delays them.
//
// Thread-safe. The destructor closes open handshakes without a callback.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "base/descriptor.h"
#include "base/log_limit.h"
#include "server/runtime/fair_queue.h"
#include "server/runtime/runtime.h"
#include "server/tls/credentials.h"
#include "server/tls/stream.h"

namespace kv::tls {

// A connection after its handshake. All later bytes are still in the socket.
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
    size_t open_max = 128;                       // The limit for all handshakes.
    size_t running_max = 128;                    // The limit for those that run.
    absl::Duration timeout = absl::Seconds(10);  // For incoming ones. Waiting does not count.
    bool http2 = true;                           // See Stream::Options.
  };
  // `runtime` must be a ThreadRuntime. Both pointers must outlive the handshaker.
  Handshaker(Runtime* runtime, const Credentials* credentials, const Options& options);
  ~Handshaker();

  // Gets the result once, on the handshaker's thread. A timeout gives DEADLINE_EXCEEDED.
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
  bool TakePlace(Handshake& handshake);
  void WakeWaiting();
  void End(uint64_t number, const absl::Status& result);
  void Tick();

  Runtime* const runtime_;
  const Credentials* const credentials_;
  const Options options_;

  // Only the loop's thread uses the fields below.
  uint64_t last_number_ = 0;
  std::map<uint64_t, std::unique_ptr<Handshake>> open_;  // The key is the handshake's number.
  std::map<uint64_t, std::set<uint64_t>> by_address_;  // The numbers of each address's handshakes.
  // The two queues may contain handshakes that have ended. Tick removes them.
  FairQueue<uint64_t> waiting_;                 // The handshakes that wait for a shared place.
  FairQueue<uint64_t> ready_;                   // The handshakes whose sockets are ready.
  size_t reserved_ = 0;                         // The reserved places that are in use.
  size_t shared_ = 0;                           // The shared places that are in use.
  bool runs_ = false;                           // RunNext is posted.
  bool ticks_ = false;                          // Tick is posted.
  std::map<std::string, LogLimit> log_limits_;  // One for each of the few reasons of a failure.
  const std::unique_ptr<Loop> loop_;
};

}  // namespace kv::tls
