// The TLS credentials of the client port and the peer port, and the loop that keeps them current.
// At startup, call LoadFiles, OnDiskLocked and OnMember, in this order.
//
//   <data>/tls-required            this member rejects peers without TLS (tls_enforcer.h)
//   <data>/peer-secret             on Kubernetes: a copy of the Secret's keys
//   <data>/client.pem, peer.pem    the certificates that kvd has made, with their keys
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "base/mutex.h"
#include "base/runtime/actor.h"
#include "server/app/config/config.h"
#include "server/app/generated_ca.h"
#include "server/app/platform.h"
#include "server/app/tls_enforcer.h"
#include "server/net/tls/credentials.h"

namespace kv {

class PortSecurity {
 public:
  // Called once a second for each port with a certificate.
  using ReportExpiry = std::function<void(const std::string& port, absl::Duration left)>;

  PortSecurity(Runtime* runtime, const Config& config, const Platform& platform,
               ReportExpiry report_expiry);

  // Loads the configured certificate, key and secret files. Writes nothing to disk.
  absl::Status LoadFiles();
  // Loads credentials from the locked data directory. Call it before the peer port opens.
  // Fails if the directory is empty and the peer port is weaker than the client port.
  absl::Status OnDiskLocked(std::string disk_uuid);
  // Starts the TlsEnforcer if there is a peer secret. Call it once the process runs as a member.
  void OnMember(Network* network, Replica* replica, const KvStateMachine* machine);
  void Stop() { actor_.Stop(); }  // Afterwards, the arguments of OnMember are no longer used.

  // These return null if the port does not use TLS. They are thread-safe.
  const tls::Credentials* client() const { return client_.get(); }
  const tls::Credentials* peer() const { return peer_.get(); }
  std::vector<std::string> warnings() const;  // Thread-safe.
  // Whether this one of the warnings() tells how to get into the peer port.
  bool RevealsWeakness(const std::string& warning) const;
  // With discovery, anyone who gets through the peer port can join and receives all data. If that
  // is easier than getting through the client port, returns the warning that says why, and
  // otherwise "". `auth_enabled` is the state of the store. Thread-safe.
  std::string WhyPeerPortIsWeaker(bool auth_enabled) const;

 private:
  std::vector<tls::Credentials*> Ports() const;
  bool UsesSecretObject(const tls::Credentials& port) const;
  bool ReadsDataDirectory(const tls::Credentials& port) const;
  std::string Path(std::string_view name) const;
  absl::Status LoadTlsRequired(bool has_data);
  absl::Status WriteTlsRequired(bool required);
  void RequireTls();
  Task<> PollFiles();
  void Tick();
  void InspectPeerPort();
  std::string DescribeOpenPeerPort() const;
  std::string DescribeSharedCa() const;

  // These keep the peer port's keys in sync with the Kubernetes Secret.
  Task<> PollSecret();
  Task<> SyncSecret();
  Task<bool> MustAwaitKeys();
  absl::Status UseKeys(const std::string& keys);

  const Config& config_;
  const Platform& platform_;
  const ReportExpiry report_expiry_;
  const std::unique_ptr<tls::Credentials> client_;
  const std::unique_ptr<tls::Credentials> peer_;

  // After OnDiskLocked, only the loop uses the next five fields.

  // Whether to let other members refill an empty Secret before generating a key.
  bool awaits_keys_ = false;
  int empty_polls_ = 0;  // Polls that found a cluster but an empty Secret.
  std::string secret_failure_;
  std::optional<TlsEnforcer> enforcer_;
  std::optional<GeneratedCa> ca_;

  mutable Mutex mutex_;
  std::vector<std::string> warnings_ ABSL_GUARDED_BY(mutex_);
  // The last results of DescribeOpenPeerPort and DescribeSharedCa.
  std::string open_peer_port_ ABSL_GUARDED_BY(mutex_);
  std::string shared_ca_ ABSL_GUARDED_BY(mutex_);
  Actor actor_;
};

}  // namespace kv
