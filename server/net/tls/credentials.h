// Holds a port's current TLS Context, and reloads it when the certificate or key files change.
//
// context(), disk() and tls_required() are thread-safe. The other functions may block on file I/O,
// and only one thread at a time may call them.
#pragma once

#include <atomic>
#include <memory>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "base/mutex.h"
#include "server/net/tls/context.h"
#include "server/net/tls/settings.h"

namespace kv::tls {

// Replaces the file atomically and durably, with mode 0600.
absl::Status WriteKeyFile(const File& file);

class Credentials {
 public:
  struct Options {
    std::string port;  // The port's name in the log: "client" or "peer".
    // With auto_tls, cert_file and key_file must be the same path. This class writes the
    // self-signed certificate and its key there.
    Settings settings = {};
    Protocol protocol = {};
    std::vector<std::string> hosts = {};  // The hosts at which the port is reached with TLS.
  };
  explicit Credentials(Options options) : options_(std::move(options)) {}

  // Builds a new context from the files. On error, the previous context stays in use.
  absl::Status Load();
  // Reloads changed files; call it about once a second. Because a certificate and its key are not
  // replaced atomically, a change takes effect only after two consecutive calls have read the same
  // content. Each error and each new warning is logged once.
  void Reload();

  std::shared_ptr<const Context> context() const;  // Null until Load has succeeded.
  const Options& options() const { return options_; }
  // Problems that an operator should fix, such as an expired certificate.
  const std::vector<std::string>& warnings() const { return warnings_; }

  // Only the peer port uses the remaining functions.
  bool has_secret() const { return !options_.settings.secret_file.empty(); }
  void SetDisk(std::string uuid);  // Sets the data directory's UUID (Stream::Options::disk).
  std::string disk() const;
  // Whether this member rejects peer connections without TLS (server/app/tls_enforcer.h).
  void SetTlsRequired(bool required) { tls_required_ = required; }
  bool tls_required() const { return tls_required_; }

 private:
  absl::Status RenewSelfSigned() const;
  absl::StatusOr<Files> Read() const;
  absl::Status Use(const absl::StatusOr<Files>& files);
  std::vector<std::string> FindWarnings() const;
  void UpdateWarnings();

  const Options options_;
  absl::StatusOr<Files> last_read_;   // The files that the last Reload has read.
  absl::StatusOr<Files> last_tried_;  // The files that the last Use has tried.
  absl::Status last_use_status_;      // The result of the last Use.
  std::vector<std::string> warnings_;
  std::atomic<bool> tls_required_ = false;

  mutable Mutex mutex_;
  std::shared_ptr<const Context> context_ ABSL_GUARDED_BY(mutex_);
  std::string disk_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::tls
