#include "server/net/tls/stream.h"

#include <openssl/err.h>
#include <openssl/ssl.h>

#include <array>
#include <span>

#include "absl/time/clock.h"
#include "base/check.h"
#include "base/status.h"
#include "base/x509/names.h"

namespace kv::tls {
namespace {

constexpr size_t kRecordBytes = 16 << 10;
constexpr size_t kRecordOverhead = 32;
// The limit on KeyUpdate messages per connection, because each costs a key derivation. A legitimate
// peer sends millions of records between two of them.
constexpr int kKeyUpdatesMax = 100;
// The session ID context. With SSL_VERIFY_PEER, OpenSSL rejects the session of a pre-shared key
// unless it has this context.
constexpr std::string_view kApplication = "kvd";
// The protocol lists for ALPN. A length byte precedes each name.
constexpr std::string_view kOnlyHttp2 = "\2h2";
constexpr std::string_view kOnlyHttp1 = "\10http/1.1";
constexpr std::string_view kAnyHttp = "\2h2\10http/1.1";

const unsigned char* Unsigned(std::string_view text) {
  return reinterpret_cast<const unsigned char*>(text.data());
}

SSL_SESSION* SessionFor(SSL* ssl, const SecretKey& key) {
  constexpr std::array<unsigned char, 2> kAes128GcmSha256 = {0x13, 0x01};
  SSL_SESSION* session = SSL_SESSION_new();
  SSL_SESSION_set1_master_key(session, Unsigned(key.bytes), key.bytes.size());
  SSL_SESSION_set_cipher(session, SSL_CIPHER_find(ssl, kAes128GcmSha256.data()));
  SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION);
  SSL_SESSION_set1_id_context(session, Unsigned(kApplication), kApplication.size());
  return session;
}

}  // namespace

struct Stream::Callbacks {
  static Stream& Of(const SSL* ssl) { return *static_cast<Stream*>(SSL_get_ex_data(ssl, 0)); }
  static Stream& Of(BIO* bio) { return *static_cast<Stream*>(BIO_get_data(bio)); }

  // Returns a BIO type that reads `input_` and writes `output_`. OpenSSL's memory BIO would copy
  // all bytes once more, and keep its largest buffer until the connection ends.
  static const BIO_METHOD* Memory() {
    static const BIO_METHOD* const method = [] {
      BIO_METHOD* made = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "kvd");
      BIO_meth_set_read_ex(made, Read);
      BIO_meth_set_write_ex(made, Write);
      BIO_meth_set_ctrl(made, [](BIO*, int command, long, void*) -> long {
        return command == BIO_CTRL_FLUSH ? 1 : 0;
      });
      return made;
    }();
    return method;
  }
  static int Read(BIO* bio, char* to, size_t room, size_t* got) {
    BIO_clear_retry_flags(bio);
    if (Of(bio).key_updates_ > kKeyUpdatesMax) return 0;
    std::string_view& input = Of(bio).input_;
    *got = input.copy(to, room);
    input.remove_prefix(*got);
    if (*got > 0) return 1;
    BIO_set_retry_read(bio);
    return 0;
  }
  static int Write(BIO* bio, const char* from, size_t size, size_t* taken) {
    Of(bio).output_.append(from, size);
    *taken = size;
    return 1;
  }

  // NOLINTNEXTLINE(readability-function-size): OpenSSL defines the parameters.
  static void OnMessage(int sent, int, int type, const void* bytes, size_t size, SSL* ssl, void*) {
    if (sent != 0 || type != SSL3_RT_HANDSHAKE || size == 0) return;
    if (*static_cast<const unsigned char*>(bytes) == SSL3_MT_KEY_UPDATE) ++Of(ssl).key_updates_;
  }

  static int OfferKey(SSL* ssl, const EVP_MD*, const unsigned char** identity, size_t* size,
                      SSL_SESSION** session) {
    Stream& self = Of(ssl);
    *session = nullptr;
    if (self.options_.key >= self.context_->keys().size()) return 1;
    const SecretKey& key = self.context_->keys()[self.options_.key];
    self.key_id_ = key.id;
    self.key_identity_ = key.id + " " + self.options_.disk;
    *identity = Unsigned(self.key_identity_);
    *size = self.key_identity_.size();
    *session = SessionFor(ssl, key);
    return 1;
  }

  // Looks up the offered pre-shared key. If it is unknown, the handshake uses certificates.
  static int FindKey(SSL* ssl, const unsigned char* bytes, size_t size, SSL_SESSION** session) {
    Stream& self = Of(ssl);
    *session = nullptr;
    if (self.context_->keys().empty()) return 1;
    const std::string_view identity(reinterpret_cast<const char*>(bytes), size);
    const SecretKey* key = self.context_->FindKey(identity.substr(0, identity.find(' ')));
    if (key == nullptr) {
      self.rejection_ = "its key is not in this member's peer secret";
      return 1;
    }
    // Reject a client with our own data directory UUID, to prevent reflection attacks.
    if (identity == key->id + " " + self.options_.disk) {
      self.rejection_ =
          "the connection comes from this member itself, or from a copy of its data directory";
      return 0;
    }
    self.key_id_ = key->id;
    *session = SessionFor(ssl, *key);
    return 1;
  }

  static int Verify(X509_STORE_CTX* store, void*) {
    Stream& self = Of(
        static_cast<SSL*>(X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx())));
    X509* const leaf = X509_STORE_CTX_get0_cert(store);
    const STACK_OF(X509)* all = X509_STORE_CTX_get0_untrusted(store);
    self.presented_.clear();
    self.presented_.push_back(Share(*leaf));
    for (int i = 0; i < sk_X509_num(all); ++i) {
      if (X509* each = sk_X509_value(all, i); each != leaf) self.presented_.push_back(Share(*each));
    }
    self.fault_ = self.VerifyOtherEnd(*self.context_, absl::Now());
    X509_STORE_CTX_set_error(store, self.fault_.code);
    if (self.fault_) return 0;
    self.common_name_ = CommonName(*leaf);
    return 1;
  }

  static int SelectProtocol(SSL* ssl, const unsigned char** chosen, unsigned char* size,
                            const unsigned char* offered, unsigned offered_size, void*) {
    const std::string_view ours = Of(ssl).options_.http2 ? kAnyHttp : kOnlyHttp1;
    const int result =
        SSL_select_next_proto(const_cast<unsigned char**>(chosen), size, Unsigned(ours),
                              static_cast<unsigned>(ours.size()), offered, offered_size);
    return result == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_ALERT_FATAL;
  }
};

void Stream::SetCallbacks(SSL_CTX* ctx) {
  SSL_CTX_set_session_id_context(ctx, Unsigned(kApplication), kApplication.size());
  SSL_CTX_set_msg_callback(ctx, Callbacks::OnMessage);
  SSL_CTX_set_psk_use_session_callback(ctx, Callbacks::OfferKey);
  SSL_CTX_set_psk_find_session_callback(ctx, Callbacks::FindKey);
  SSL_CTX_set_cert_verify_callback(ctx, Callbacks::Verify, nullptr);
  SSL_CTX_set_alpn_select_cb(ctx, Callbacks::SelectProtocol, nullptr);
  SSL_CTX_set_alpn_protos(ctx, Unsigned(kOnlyHttp2), kOnlyHttp2.size());
}

Stream::Stream(std::shared_ptr<const Context> context, Options options)
    : context_(std::move(context)),
      options_(std::move(options)),
      ssl_(SSL_new(options_.host.empty() ? context_->server_ctx() : context_->client_ctx())) {
  BIO* bio = BIO_new(Callbacks::Memory());
  KV_CHECK(ssl_ != nullptr && bio != nullptr, "OpenSSL is out of memory");
  BIO_set_data(bio, this);
  BIO_set_init(bio, 1);
  SSL_set_bio(ssl_.get(), bio, bio);
  SSL_set_ex_data(ssl_.get(), 0, this);
  if (options_.host.empty()) {
    SSL_set_accept_state(ssl_.get());
    return;
  }
  SSL_set_connect_state(ssl_.get());
  if (IsAddress(options_.host)) return;
  // Send the host name as SNI, because a proxy may route by it.
  SSL_ctrl(ssl_.get(), SSL_CTRL_SET_TLSEXT_HOSTNAME, TLSEXT_NAMETYPE_host_name,
           std::string(options_.host).data());
}

absl::Status Stream::Handshake(std::string_view& received) {
  input_ = received;
  ERR_clear_error();
  const int result = SSL_do_handshake(ssl_.get());
  received = std::exchange(input_, {});
  if (result == 1 || SSL_get_error(ssl_.get(), result) == SSL_ERROR_WANT_READ) {
    return absl::OkStatus();
  }
  return absl::UnauthenticatedError(DescribeFailure());
}

CertificateError Stream::VerifyOtherEnd(const Context& context, std::optional<absl::Time> now) {
  using enum Requirements::Role;
  Verification result = Verify(
      context.trusted(), presented_,
      {.role = options_.host.empty() ? kClient : kServer, .now = now, .host = options_.host});
  if (result.fault) return result.fault;
  // As in etcd, reject if any presented certificate is revoked, even one outside the verified path.
  if (context.AnyIsRevoked(result.path) || context.AnyIsRevoked(presented_)) {
    const bool leaf_is_revoked = context.AnyIsRevoked(std::span(presented_).first(1));
    return {X509_V_ERR_CERT_REVOKED, !leaf_is_revoked};
  }
  if (!context.AllowsNameOf(*presented_.front())) return {X509_V_ERR_CERT_REJECTED};
  path_ = std::move(result.path);
  expiry_ = ExpiryOf(path_);
  return {};
}

std::string Stream::DescribeFailure() const {
  const int code = ERR_GET_REASON(ERR_peek_error());
  std::string reason = TakeError();
  if (code == SSL_R_CERTIFICATE_VERIFY_FAILED) return fault_.Describe("its certificate");
  if (!rejection_.empty()) return std::string(rejection_);
  if (code == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE) return "it did not provide a certificate";
  if (code == SSL_R_WRONG_VERSION_NUMBER) return "it does not use TLS";
  const bool alert = code >= SSL_AD_REASON_OFFSET && code <= SSL_AD_REASON_OFFSET + UINT8_MAX;
  if (context_->certificate() == nullptr) {
    return fmt::format("it does not have this member's peer secret ({})", reason);
  }
  return alert ? fmt::format("it rejected the connection ({})", reason) : reason;
}

bool Stream::established() const { return SSL_is_init_finished(ssl_.get()) == 1; }

bool Stream::negotiated_http2() const {
  const unsigned char* name = nullptr;
  unsigned size = 0;
  SSL_get0_alpn_selected(ssl_.get(), &name, &size);
  return std::string_view(reinterpret_cast<const char*>(name), size) == "h2";
}

bool Stream::Decrypt(std::string_view received, std::string& plain) {
  input_ = received;
  std::array<char, kRecordBytes> record;
  bool open = true;
  // OpenSSL does not read ahead, so all complete records are decrypted once `input_` is empty.
  while (open && !input_.empty()) {
    size_t got = 0;
    if (SSL_read_ex(ssl_.get(), record.data(), record.size(), &got) == 1) {
      plain.append(record.data(), got);
    } else {
      open = input_.empty() && SSL_want_read(ssl_.get());
    }
  }
  input_ = {};
  if (!open) ERR_clear_error();
  // Also fail if `output_` has grown large: the other end could inflate it by trying to
  // renegotiate, which queues an alert each time.
  return open && key_updates_ <= kKeyUpdatesMax && output_.size() < kRecordBytes;
}

bool Stream::Encrypt(std::string_view plain) {
  if (plain.empty()) return true;
  output_.reserve(output_.size() + plain.size() +
                  (plain.size() / kRecordBytes + 1) * kRecordOverhead);
  size_t taken = 0;
  if (SSL_write_ex(ssl_.get(), plain.data(), plain.size(), &taken) == 1) return true;
  ERR_clear_error();
  return false;
}

void Stream::Close() {
  if ((SSL_get_shutdown(ssl_.get()) & SSL_SENT_SHUTDOWN) != 0) return;
  if (SSL_shutdown(ssl_.get()) < 0) ERR_clear_error();
}

bool Stream::has_old_key() const {
  // OpenSSL reports a handshake with a pre-shared key as a reused session.
  return SSL_session_reused(ssl_.get()) == 1 && context_->keys().front().id != key_id_;
}

absl::Status Stream::Recheck(const std::shared_ptr<const Context>& newest) {
  if (newest == context_) return absl::OkStatus();
  const bool by_key = SSL_session_reused(ssl_.get()) == 1;
  if (by_key && newest->FindKey(key_id_) == nullptr) {
    return MakeStatus(absl::StatusCode::kUnauthenticated,
                      "its key {} was removed from the peer secret", key_id_);
  }
  // Repeat the costly verification only if the verified chain is no longer trusted or a certificate
  // was revoked. It may still succeed with another chain, for example through a CA that was renewed
  // with the same key.
  if (has_certificate() && (!IsTrusted(newest->trusted(), *path_.back()) ||
                            newest->AnyIsRevoked(path_) || newest->AnyIsRevoked(presented_))) {
    if (const CertificateError fault = VerifyOtherEnd(*newest, /*now=*/std::nullopt)) {
      return absl::UnauthenticatedError(fault.Describe("its certificate"));
    }
  }
  context_ = newest;
  return absl::OkStatus();
}

}  // namespace kv::tls
