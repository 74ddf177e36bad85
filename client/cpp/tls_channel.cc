#include "client/cpp/tls_channel.h"

#include <fmt/format.h>
#include <grpcpp/security/tls_credentials_options.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

#include <array>
#include <functional>
#include <utility>

#include "absl/status/statusor.h"
#include "absl/time/clock.h"
#include "base/descriptor.h"
#include "base/status.h"
#include "base/x509/chain.h"
#include "base/x509/names.h"

namespace kv::client {
namespace {

namespace grpc_tls = grpc::experimental;

constexpr std::string_view kServerCertificate = "the server certificate";
constexpr std::string_view kClientCertificate = "the certificate in --cert";
// These markers enclose ServerVerifier's error, so that it can be cut out of gRPC's message.
constexpr std::string_view kRejectionBegin = "<refusal>";
constexpr std::string_view kRejectionEnd = "</refusal>";

class ServerVerifier final : public grpc_tls::ExternalCertificateVerifier {
 public:
  ServerVerifier(const std::string& ca_pem, std::vector<std::string> hosts)
      : hosts_(std::move(hosts)) {
    if (ca_pem.empty()) return;
    trusted_ = tls::TrustOnly(tls::ParseCertificates({.content = ca_pem}).value_or(tls::Chain()));
  }

  bool Verify(grpc_tls::TlsCustomVerificationCheckRequest* request,
              std::function<void(grpc::Status)>, grpc::Status* status) override {
    const grpc::string_ref pem = request->peer_cert_full_chain();
    const std::optional<std::string> rejection = FindFault({pem.begin(), pem.end()});
    *status = rejection
                  ? grpc::Status(grpc::StatusCode::UNAUTHENTICATED,
                                 fmt::format("{}{}{}", kRejectionBegin, *rejection, kRejectionEnd))
                  : grpc::Status::OK;
    return true;  // Tells gRPC that the verification has completed synchronously.
  }
  void Cancel(grpc_tls::TlsCustomVerificationCheckRequest*) override {}

 private:
  X509_STORE& Trusted() const {
    if (trusted_ != nullptr) return *trusted_;
    static X509_STORE* const system_store = tls::TrustSystem().release();
    return *system_store;
  }

  std::optional<std::string> FindFault(std::string pem) const {
    const absl::StatusOr<tls::Chain> chain = tls::ParseCertificates({.content = std::move(pem)});
    if (!chain.ok()) return "the server sent no certificate";
    tls::Requirements requirements{.now = absl::Now(), .host = hosts_.front()};
    for (const std::string& host : hosts_) {
      if (tls::IsValidFor(*chain->front(), host)) requirements.host = host;
    }
    const tls::CertificateError fault = tls::Verify(Trusted(), *chain, requirements).fault;
    if (!fault) return std::nullopt;
    if (fault.code == X509_V_ERR_HOSTNAME_MISMATCH) {
      return fmt::format(
          "{} is not valid for {} (hostname mismatch); add it to the subject alternative names",
          kServerCertificate, requirements.host);
    }
    const bool unknown_issuer = fault.code == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY ||
                                fault.code == X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE;
    return fault.Describe(kServerCertificate) +
           (unknown_issuer ? "; set --cacert to its CA certificate" : "");
  }

  const std::vector<std::string> hosts_;
  tls::Owned<X509_STORE> trusted_;  // Null if the CAs of the system are trusted.
};

// Returns a TLS context that presents the client certificate, and verifies nothing.
absl::StatusOr<tls::Owned<SSL_CTX>> NewClientContext(const Options& options) {
  tls::Owned<SSL_CTX> context(SSL_CTX_new(TLS_client_method()));
  if (context == nullptr) return absl::InternalError(tls::TakeError());
  if (options.cert_pem.empty()) return context;
  RETURN_IF_ERROR(
      tls::UseCertificate(*context, {"--cert", options.cert_pem}, {"--key", options.key_pem})
          .status());
  // Load --cacert, so that OpenSSL completes the client's certificate chain as gRPC does.
  const auto authorities = tls::ParseCertificates({.content = options.ca_pem});
  if (authorities.ok()) {
    SSL_CTX_set_cert_store(context.get(), tls::TrustOnly(*authorities).release());
  }
  return context;
}

// Connects a blocking socket to `server`. Returns an invalid descriptor if that fails.
Descriptor ConnectAndWait(const Url& server, std::chrono::seconds timeout) {
  BIO_ADDRINFO* addresses = nullptr;
  BIO_lookup(server.host.c_str(), std::to_string(server.port).c_str(), BIO_LOOKUP_CLIENT,
             server.is_unix() ? AF_UNIX : AF_UNSPEC, SOCK_STREAM, &addresses);
  Descriptor connected(-1);
  for (const BIO_ADDRINFO* at = addresses; at != nullptr && connected.get() < 0;
       at = BIO_ADDRINFO_next(at)) {
    Descriptor attempt(socket(BIO_ADDRINFO_family(at), SOCK_STREAM | SOCK_CLOEXEC, 0));
    const timeval limit{.tv_sec = timeout.count(), .tv_usec = 0};
    for (const int option : {SO_SNDTIMEO, SO_RCVTIMEO}) {
      setsockopt(attempt.get(), SOL_SOCKET, option, &limit, sizeof limit);
    }
    if (BIO_connect(attempt.get(), BIO_ADDRINFO_address(at), 0) == 1) {
      connected = std::move(attempt);
    }
  }
  BIO_ADDRINFO_free(addresses);
  return connected;
}

// Performs a TLS handshake, and returns the alert with which the server rejects it, if any.
std::optional<int> AwaitAlert(SSL_CTX& context, const Url& server, std::chrono::seconds timeout) {
  const Descriptor connection = ConnectAndWait(server, timeout);
  const tls::Owned<SSL> ssl(SSL_new(&context));
  ERR_clear_error();
  if (connection.get() < 0 || ssl == nullptr) return std::nullopt;
  // Use memory BIOs and send(), because OpenSSL's own socket writes could raise SIGPIPE.
  BIO* const input = BIO_new(BIO_s_mem());
  BIO* const output = BIO_new(BIO_s_mem());
  SSL_set_bio(ssl.get(), input, output);
  SSL_set_connect_state(ssl.get());
  if (!server.is_unix() && !tls::IsAddress(server.host)) {
    SSL_ctrl(ssl.get(), SSL_CTRL_SET_TLSEXT_HOSTNAME, TLSEXT_NAMETYPE_host_name,
             std::string(server.host).data());
  }
  const auto deadline = std::chrono::steady_clock::now() + timeout;
  std::array<char, 16 << 10> buffer{};
  // SSL_read drives the handshake. Relay its bytes for as long as it only needs more input.
  while (SSL_read(ssl.get(), buffer.data(), 1) < 0 && SSL_want_read(ssl.get()) &&
         ERR_peek_error() == 0 && std::chrono::steady_clock::now() < deadline) {
    for (size_t size = 0; BIO_read_ex(output, buffer.data(), buffer.size(), &size) == 1;) {
      send(connection.get(), buffer.data(), size, MSG_NOSIGNAL);
    }
    // In TLS 1.3 the alert arrives only after our side of the handshake is done, so keep reading.
    // Half-close first, so that recv() also returns if the server accepts us and sends no alert.
    if (SSL_is_init_finished(ssl.get()) == 1) shutdown(connection.get(), SHUT_WR);
    const ssize_t got = recv(connection.get(), buffer.data(), buffer.size(), 0);
    if (got <= 0) break;
    BIO_write(input, buffer.data(), static_cast<int>(got));
  }
  // OpenSSL reports a received alert as an error whose reason code is the alert plus an offset.
  const int alert = ERR_GET_REASON(ERR_peek_error()) - SSL_AD_REASON_OFFSET;
  ERR_clear_error();
  return alert > 0 && alert <= UINT8_MAX ? std::optional(alert) : std::nullopt;
}

std::string DescribeAlert(const Options& options, int alert) {
  // Only TLS 1.3 has an alert for a missing client certificate. TLS 1.2 sends one of the other two.
  const bool may_lack_certificate = alert == SSL_AD_CERTIFICATE_REQUIRED ||
                                    alert == SSL_AD_BAD_CERTIFICATE ||
                                    alert == SSL_AD_HANDSHAKE_FAILURE;
  const auto client_certificates = tls::ParseCertificates({.content = options.cert_pem});
  if (!client_certificates.ok() && alert == SSL_AD_CERTIFICATE_REQUIRED) {
    return "the server requires a client certificate; set --cert and --key";
  }
  std::string text =
      fmt::format("the server rejected the TLS handshake ({})", SSL_alert_desc_string_long(alert));
  if (!client_certificates.ok()) {
    return text + (may_lack_certificate
                       ? "; if it requires a client certificate, set --cert and --key"
                       : "");
  }
  // Check our own certificate locally, because that gives a more precise reason than the alert.
  const tls::CertificateError fault =
      tls::VerifyAlone(*client_certificates->front(),
                       {.role = tls::Requirements::Role::kClient, .now = absl::Now()});
  if (fault) return text + ": " + fault.Describe(kClientCertificate);
  if (alert == SSL_AD_CERTIFICATE_REVOKED) {
    return fmt::format("{}: {} was revoked", text, kClientCertificate);
  }
  if (alert == SSL_AD_UNKNOWN_CA) {
    return fmt::format("{}: {} has no valid chain to a CA that the server trusts", text,
                       kClientCertificate);
  }
  return fmt::format("{}; see the server log for what is wrong with {}", text, kClientCertificate);
}

}  // namespace

absl::Status CheckTlsOptions(const Options& options) {
  if (!options.ca_pem.empty()) {
    RETURN_IF_ERROR(tls::ParseCertificates({"--cacert", options.ca_pem}).status());
  }
  return options.cert_pem.empty() ? absl::OkStatus() : NewClientContext(options).status();
}

std::shared_ptr<grpc::ChannelCredentials> TlsCredentials(const Options& options,
                                                         std::vector<std::string> hosts) {
  grpc_tls::TlsChannelCredentialsOptions settings;
  // Replace gRPC's checks with our own verifier. gRPC sends no request until the verifier has
  // accepted the server.
  settings.set_verify_server_certs(false);
  settings.set_check_call_host(false);
  settings.set_certificate_verifier(
      options.skip_verify ? std::make_shared<grpc_tls::NoOpCertificateVerifier>()
                          : grpc_tls::ExternalCertificateVerifier::Create<ServerVerifier>(
                                options.ca_pem, std::move(hosts)));
  // Use deprecated functions, because Debian's gRPC does not have their replacements.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
  std::vector<grpc_tls::IdentityKeyCertPair> client_certificates;
  if (!options.cert_pem.empty()) {
    client_certificates.push_back(
        {.private_key = options.key_pem, .certificate_chain = options.cert_pem});
    settings.watch_identity_key_cert_pairs();
  }
  // gRPC's own verification is off, but give it our CAs anyway, or it would load the system's.
  if (!options.ca_pem.empty()) settings.watch_root_certs();
  if (!options.ca_pem.empty() || !client_certificates.empty()) {
    settings.set_certificate_provider(std::make_shared<grpc_tls::StaticDataCertificateProvider>(
        options.ca_pem, client_certificates));
  }
#pragma GCC diagnostic pop
  return grpc_tls::TlsCredentials(settings);
}

std::optional<std::string> ExtractCertificateError(std::string_view error) {
  const size_t begin = error.find(kRejectionBegin);
  if (begin == std::string_view::npos) return std::nullopt;
  error.remove_prefix(begin + kRejectionBegin.size());
  return std::string(error.substr(0, error.find(kRejectionEnd)));
}

std::optional<std::string> ProbeTlsRejection(const Options& options, const Url& server,
                                             std::chrono::seconds timeout) {
  const absl::StatusOr<tls::Owned<SSL_CTX>> context = NewClientContext(options);
  const std::optional<int> alert =
      context.ok() ? AwaitAlert(**context, server, timeout) : std::nullopt;
  return alert ? std::optional(DescribeAlert(options, *alert)) : std::nullopt;
}

}  // namespace kv::client
