// The certificate authority (CA) that the members on Kubernetes share (--auto-tls-secret-name).
//
// The first member to find the Secret empty creates the CA in it. Every member publishes the CA
// certificate for clients in the ConfigMap of the same name, and signs its own client port
// certificate at startup, when the CA changes, and halfway through the certificate's lifetime.
//
// The port certificate is stored on the volume so that a member can restart while the API server is
// down, but the CA's private key never is. All methods must be called on the loop.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <utility>

#include "base/runtime/loop_handle.h"
#include "server/app/platform.h"
#include "server/net/tls/credentials.h"

namespace kv {

class GeneratedCa {
 public:
  struct Parts {  // The references must remain valid until `loop` is closed.
    const Platform& platform;
    tls::Credentials& port;
    std::shared_ptr<LoopHandle> loop;
  };
  explicit GeneratedCa(Parts parts) : parts_(std::move(parts)) {}

  void Tick();                                             // Call it once a second.
  const std::string& warning() const { return warning_; }  // Empty if the last poll succeeded.

 private:
  using Entries = std::map<std::string, std::string>;
  static constexpr int kTicksPerPoll = 10;

  // The steps of one poll.
  void OnSecret(absl::StatusOr<kube::Secret::Content> secret);
  void OnMarker(const absl::StatusOr<cluster::BootstrapMarker>& marker);
  absl::Status Sign(Entries ca);
  void Finish(const absl::Status& result);

  const Parts parts_;
  Entries ca_;  // The CA with which this process last signed the port certificate.
  absl::Time renew_at_ = absl::InfinitePast();
  int ticks_until_poll_ = 1;                    // 0 while a poll is running.
  int ticks_until_new_ca_ = 3 * kTicksPerPoll;  // Counts down while the Secret is empty.
  std::string warning_;
};

}  // namespace kv
