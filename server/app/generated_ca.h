// The certificate authority (CA) that the members on Kubernetes share (--auto-tls-secret-name).
//
// The first member that finds the Secret empty creates the CA there. Each member copies the CA's
// certificate into the ConfigMap of the same name, for clients. It also signs the certificate of
// its own client port: at its start, after a change of the CA, and at half of the lifetime.
//
// That certificate is on the volume, so a member can restart while the API server is down. The CA's
// key never reaches the volume. Call all functions on the loop.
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
  struct Parts {  // They must remain valid until `loop` is closed.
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
  void OnMarker(const absl::StatusOr<cluster::Marker>& marker);
  absl::Status Sign(Entries ca);
  void Finish(const absl::Status& result);

  const Parts parts_;
  Entries ca_;  // The CA that has signed the port's certificate in this process.
  absl::Time renew_at_ = absl::InfinitePast();
  int ticks_to_poll_ = 1;                    // It is 0 during a poll.
  int ticks_to_create_ = 3 * kTicksPerPoll;  // How long the Secret must still stay empty.
  std::string warning_;
};

}  // namespace kv
