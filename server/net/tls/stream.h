// One end of a TLS connection. It works on byte buffers and leaves socket I/O to its owner. Not
// thread-safe, but it may move between threads.
#pragma once

#include <cstddef>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/x509/chain.h"
#include "server/net/tls/context.h"

namespace kv::tls {

class Stream {
 public:
  // The memory that an established stream uses, including the buffer for an incomplete record.
  static constexpr size_t kBytes = 40 << 10;

  struct Options {
    // The host name that the server's certificate must match. Empty if this end is the server.
    std::string host = {};
    size_t key = 0;  // Which of Context::keys() a client offers, if there are any.
    // The UUID of this member's data directory, which a client sends with its key ID. A server
    // rejects a client that has the same UUID, to prevent reflection attacks.
    std::string disk = {};
    bool http2 = true;  // Whether a server accepts h2 in addition to http/1.1 (ALPN).
  };
  Stream(std::shared_ptr<const Context> context, Options options);

  // Continues the handshake, and removes the consumed bytes from `received`. Error texts never
  // quote the other end. Send TakeOutput() even after an error, because it may hold an alert.
  absl::Status Handshake(std::string_view& received);
  bool established() const;

  // The remaining functions need an established stream.

  bool negotiated_http2() const;  // Whether both ends have agreed on h2 (ALPN).

  // Appends the content of all complete records to `plain`. Returns false if the other end has
  // closed the stream or the bytes are invalid.
  bool Decrypt(std::string_view received, std::string& plain);
  // Encrypts `plain` and appends it to the output, in as few TLS records as possible. Returns false
  // if the stream has failed.
  bool Encrypt(std::string_view plain);
  void Close();  // Appends close_notify to the output, once.
  std::string TakeOutput() { return std::exchange(output_, {}); }

  // Revalidates the connection after a reload, which is cheap if nothing has changed. Fails if
  // `newest` lacks this stream's pre-shared key, or if the other end's certificate is now revoked
  // or untrusted. As in etcd, expiry is checked only during the handshake, because certificates
  // tend to expire together and one missed renewal would drop every connection.
  absl::Status Recheck(const std::shared_ptr<const Context>& newest);
  // Whether this stream's pre-shared key is being rotated out, meaning that it was not the first
  // key in the peer secret at the last Recheck.
  bool has_old_key() const;

  // The other end's verified certificate. expiry() is the earliest expiry in its chain.
  bool has_certificate() const { return !path_.empty(); }
  const std::string& common_name() const { return common_name_; }
  absl::Time expiry() const { return expiry_; }

  static void SetCallbacks(SSL_CTX* ctx);  // Context calls it for each SSL_CTX.

 private:
  struct Callbacks;
  CertificateError VerifyOtherEnd(const Context& context, std::optional<absl::Time> now);
  std::string DescribeFailure() const;

  std::shared_ptr<const Context> context_;
  const Options options_;
  std::string_view input_;  // Valid only during Handshake and Decrypt.
  std::string output_;
  std::string key_id_;        // The ID of the pre-shared key that the client offered.
  std::string key_identity_;  // The PSK identity that a client sends: the key ID and Options::disk.
  Chain presented_;           // The certificates that the other end has presented.
  Chain path_;                // The path from the other end's certificate to a trusted one.
  CertificateError fault_;    // Why the certificate verification has failed.
  absl::Time expiry_ = absl::InfiniteFuture();
  std::string common_name_;
  int key_updates_ = 0;         // How many KeyUpdates the other end has sent.
  std::string_view rejection_;  // Why a callback rejected the other end. Points to a literal.
  const Owned<SSL> ssl_;
};

}  // namespace kv::tls
