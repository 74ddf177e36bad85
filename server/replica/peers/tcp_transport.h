// The production Transport, over TCP. The loops passed to it must come from a ThreadRuntime.
//
// A connection uses TLS if its URL begins with https:// or this member has a peer secret. The
// secret can hold several pre-shared keys, which Dial tries in turn. An http:// URL falls back to
// plaintext until the member requires TLS (server/app/tls_enforcer.h).
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/url.h"
#include "server/net/tls/handshaker.h"
#include "server/replica/peers/transport.h"

namespace kv {

class TcpTransport final : public Transport {
 public:
  TcpTransport() = default;
  // Both arguments must outlive StopListening. `credentials` may be null.
  TcpTransport(Runtime* runtime, const tls::Credentials* credentials);

  void Dial(const std::string& target, absl::Duration timeout, Loop& loop, Dialed dialed) override;
  absl::StatusOr<int> Listen(const std::string& url, Loop& loop, Accept accept) override;
  void StopListening() override;

 private:
  struct Dialing;

  bool UsesTls(const Url& url) const;
  std::unique_ptr<Pipe> MakePipe(tls::Established connection) const;
  void Connect(const std::shared_ptr<Dialing>& dialing);
  void OnHandshake(const std::shared_ptr<Dialing>& dialing,
                   absl::StatusOr<tls::Established> connection);

  const tls::Credentials* const credentials_ = nullptr;
  std::unique_ptr<tls::Handshaker> handshaker_;  // Null without credentials.
  std::vector<std::shared_ptr<void>> listeners_;
};

}  // namespace kv
