// Defines and validates the TLS and authentication flags.
#include <fmt/ranges.h>

#include <algorithm>

#include "base/status.h"
#include "server/app/config/flags.h"
#include "server/app/config/values.h"

namespace kv {
namespace {

constexpr std::string_view kClientTls = "TLS for clients";
constexpr std::string_view kPeerTls = "TLS between members";
constexpr std::string_view kAnyTls = "TLS on all ports";
constexpr std::string_view kUsers = "Authentication";

absl::Status ReadTlsVersion(std::string_view text, tls::Version& target) {
  if (text.empty()) return absl::OkStatus();
  if (text != "TLS1.2" && text != "TLS1.3") return InvalidArgument("must be TLS1.2 or TLS1.3");
  target = text == "TLS1.2" ? tls::Version::kTls12 : tls::Version::kTls13;
  return absl::OkStatus();
}

absl::Status ReadHosts(std::string_view text, std::vector<std::string>& target) {
  target = SplitList(text);
  return absl::OkStatus();
}

const Url* FindWithTls(const std::vector<Url>& urls, bool tls) {
  const auto found = std::ranges::find(urls, tls, &Url::has_tls);
  return found == urls.end() ? nullptr : &*found;
}

// Parses --cipher-suites, which must be applied after --tls-min-version and --tls-max-version.
// Unknown suite names are reported later, by tls::Context.
FlagResult ReadCipherSuites(std::string_view text, Config& config) {
  tls::Protocol& protocol = config.tls_protocol;
  const std::vector<std::string> suites = SplitList(text);
  if (suites.empty()) return absl::OkStatus();
  if (protocol.min == tls::Version::kTls13) {
    return InvalidArgument("has no effect with --tls-min-version=TLS1.3");
  }
  std::vector<std::string> weak;
  bool for_tls12 = false;
  for (const std::string& suite : suites) {
    const auto has = [&suite](const char* part) { return suite.find(part) != std::string::npos; };
    if (has("_3DES_") || has("_RC4_")) {
      weak.push_back(suite);
      continue;
    }
    protocol.cipher_suites.push_back(suite);
    // Names with these two prefixes are TLS 1.3 suites.
    for_tls12 |= !has("TLS_AES_") && !has("TLS_CHACHA20_");
  }
  if (!weak.empty()) {
    config.warnings.push_back(fmt::format(
        "--cipher-suites: ignoring {} because 3DES and RC4 are weak", fmt::join(weak, ", ")));
  }
  if (for_tls12) return absl::OkStatus();
  // No listed suite is for TLS 1.2. Disable TLS 1.2 instead of using its default suites.
  if (protocol.max == tls::Version::kTls12) {
    return InvalidArgument("has no usable suite for TLS 1.2");
  }
  protocol.min = tls::Version::kTls13;
  return Adjusted("has no usable suite for TLS 1.2, so only TLS 1.3 is enabled");
}

// Checks that the TLS flags of one port are consistent. `prefix` is "--" or "--peer-".
absl::Status CheckPort(std::string_view prefix, const tls::Settings& port) {
  const auto wrong = [prefix](std::string_view rule) {
    return InvalidArgument(fmt::runtime(rule), prefix);
  };
  if (port.cert_file.empty() != port.key_file.empty()) {
    return wrong("{0}cert-file and {0}key-file must be set together");
  }
  if (port.client_cert_file.empty() != port.client_key_file.empty()) {
    return wrong("{0}client-cert-file and {0}client-key-file must be set together");
  }
  const bool checks = port.client_cert_auth || !port.crl_file.empty() ||
                      !port.allowed_common_names.empty() || !port.allowed_hostnames.empty();
  if (checks && port.trusted_ca_file.empty()) {
    return wrong(
        "{0}trusted-ca-file is missing: {0}client-cert-auth, revocation lists and allowed names "
        "require the CA that signs client certificates");
  }
  if (!port.trusted_ca_file.empty() && !port.has_certificate()) {
    return wrong("{0}trusted-ca-file requires a certificate; set {0}cert-file and {0}key-file");
  }
  if (!port.allowed_common_names.empty() && !port.allowed_hostnames.empty()) {
    return InvalidArgument(
        "{0}cert-allowed-cn and {0}cert-allowed-hostname are mutually exclusive; remove one",
        prefix == "--" ? "--client-" : prefix);
  }
  return absl::OkStatus();
}

// Rejects a TLS listen URL on a port without credentials, and warns about a plaintext URL on a port
// that has a certificate.
absl::Status CheckSchemes(Config& config) {
  const auto needs = [](const std::vector<Url>& urls, bool has_keys, std::string_view flags) {
    const Url* https = FindWithTls(urls, /*tls=*/true);
    if (https == nullptr || has_keys) return absl::OkStatus();
    return InvalidArgument("cannot listen on {} without TLS credentials; set {}", https->Text(),
                           flags);
  };
  const bool for_clients = config.client_tls.has_certificate();
  const bool for_peers = config.peer_tls.has_certificate();
  constexpr std::string_view kClientFlags = "--cert-file and --key-file, or --auto-tls";
  RETURN_IF_ERROR(needs(config.listen_client_urls, for_clients, kClientFlags));
  RETURN_IF_ERROR(needs(config.listen_client_http_urls, for_clients, kClientFlags));
  RETURN_IF_ERROR(needs(config.listen_metrics_urls, for_clients, kClientFlags));
  RETURN_IF_ERROR(needs(config.listen_peer_urls, for_peers || config.HasPeerSecret(),
                        "--peer-secret-file, or --peer-cert-file and --peer-key-file"));
  const auto warn = [&config](const std::vector<Url>& urls, std::string_view flag) {
    const Url* http = FindWithTls(urls, /*tls=*/false);
    if (http == nullptr) return;
    config.warnings.push_back(
        fmt::format("{} does not use TLS although a certificate is configured; use {}:// in {}",
                    http->Text(), http->is_unix() ? "unixs" : "https", flag));
  };
  if (for_clients) warn(config.listen_client_urls, "--listen-client-urls");
  if (for_clients) warn(config.listen_client_http_urls, "--listen-client-http-urls");
  if (for_peers && !config.HasPeerSecret()) warn(config.listen_peer_urls, "--listen-peer-urls");
  return absl::OkStatus();
}

// Reads "simple" or "jwt,OPTION=VALUE,…".
FlagResult ReadTokenKind(std::string_view text, Config& config) {
  if (text.empty() || text == "simple" || text.starts_with("simple,")) return absl::OkStatus();
  if (!text.starts_with("jwt,")) {
    return InvalidArgument("must be simple or jwt,sign-method=…,priv-key=FILE");
  }
  auth::JwtSettings& jwt = config.services.auth.jwt.emplace();
  FlagResult adjusted;  // Only the first warning is reported.
  for (const std::string& option : Split(text.substr(4), ',')) {
    const std::string value = option.substr(option.find('=') + 1);
    if (option.starts_with("sign-method=")) {
      jwt.sign_method = value;
    } else if (option.starts_with("priv-key=")) {
      jwt.private_key_file = value;
    } else if (option.starts_with("pub-key=")) {
      if (!value.empty()) jwt.public_key_files.push_back(value);
    } else if (option.starts_with("ttl=")) {
      if (value.empty()) continue;
      FlagResult read = ReadClampedDuration(value, absl::Seconds(1), jwt.ttl);
      if (!read.status.ok()) return read;
      if (!adjusted.warning) adjusted = read;
    } else if (value != option) {  // The option has the form NAME=VALUE, but NAME is unknown.
      if (adjusted.warning) continue;
      adjusted = Adjusted(fmt::format("the unknown option \"{}\" is ignored", option));
    } else {
      return InvalidArgument("\"{}\" must be sign-method=, priv-key=, pub-key= or ttl=", option);
    }
  }
  constexpr std::string_view kMethods =
      "RS256 RS384 RS512 PS256 PS384 PS512 ES256 ES384 ES512 HS256 HS384 HS512";
  if (std::ranges::count(Split(kMethods, ' '), jwt.sign_method) == 0) {
    return InvalidArgument("sign-method must be one of {}", kMethods);
  }
  const bool has_key = !jwt.private_key_file.empty() || !jwt.public_key_files.empty();
  return has_key ? adjusted : InvalidArgument("must have priv-key=FILE or pub-key=FILE");
}

absl::Status CheckUsers(const Config& config) {
  const bool in_pod = !config.discovery.statefulset.empty();
  if (!config.discovery.auth_secret_name.empty() &&
      (!in_pod || config.services.auth.root_password_file.empty())) {
    return InvalidArgument(
        "--auth-secret-name requires --kubernetes-statefulset and --auth-root-password-file");
  }
  if (config.discovery.auth_new_clusters_only &&
      (!in_pod || !config.discovery.marker || config.services.auth.root_password_file.empty())) {
    return InvalidArgument(
        "--auth-new-clusters-only requires --kubernetes-statefulset, --bootstrap-marker=configmap "
        "and --auth-root-password-file");
  }
  if (config.services.auth.kubernetes_audience.empty()) return absl::OkStatus();
  if (!in_pod) return InvalidArgument("--auth-kubernetes requires --kubernetes-statefulset");
  for (const std::vector<Url>* urls :
       {&config.listen_client_urls, &config.listen_client_http_urls}) {
    const auto http = std::ranges::find(*urls, Url::Scheme::kHttp, &Url::scheme);
    if (http == urls->end()) continue;
    return InvalidArgument(
        "--auth-kubernetes requires TLS, because {} would expose ServiceAccount tokens; set "
        "--cert-file and use https://",
        http->Text());
  }
  return absl::OkStatus();
}

FlagResult ReadAuthTokenTtl(std::string_view text, Config& config) {
  int seconds = 0;
  FlagResult result = ReadClampedNumber(text, 0, INT32_MAX, "seconds", seconds);
  if (seconds > 0) config.services.auth.token_ttl = absl::Seconds(seconds);
  return result;
}

FlagResult ReadBcryptCost(std::string_view text, Config& config) {
  absl::Status status = ReadNumber(text, 4, 31, "", config.services.auth.bcrypt_cost);
  if (status.ok() || !ParseInteger(text)) return status;
  return Adjusted("outside the supported range of 4 to 31; using 10");
}

}  // namespace

// NOLINTNEXTLINE(readability-function-size): a table.
Flags SecurityFlags(Config& config) {
  using enum FlagSupport;
  using enum cli::Type;
  tls::Settings& client = config.client_tls;
  tls::Settings& peer = config.peer_tls;
  tls::Protocol& protocol = config.tls_protocol;
  constexpr std::string_view kNoClient = "kvd does not connect to its own client port";
  return {
      {"cert-file", Into(client.cert_file),
       "server certificate for https:// client URLs, with any intermediate CAs (PEM)", "none",
       kClientTls},
      {"key-file", Into(client.key_file), "private key for --cert-file (PEM)", "none", kClientTls},
      {"trusted-ca-file", Into(client.trusted_ca_file),
       "accept only clients with a certificate from these CAs", "none", kClientTls},
      {"client-cert-auth", Into(client.client_cert_auth),
       "authenticate clients by certificate, using the common name as the user name; requires "
       "--trusted-ca-file",
       "false", kClientTls},
      {"client-crl-file", Into(client.crl_file),
       "revocation list (CRL) for client certificates (PEM or DER)", "none", kClientTls},
      {"client-cert-allowed-cn", Into(client.allowed_common_names, ReadAllowlist),
       "accept only client certificates with one of these common names", "any", kClientTls},
      {"client-cert-allowed-hostname", Into(client.allowed_hostnames, ReadAllowlist),
       "accept only client certificates that are valid for one of these hosts", "any", kClientTls},
      {"auto-tls", Into(client.auto_tls),
       "generate a self-signed certificate if --cert-file is not set", "false", kClientTls},
      {"auto-tls-hosts", Into(config.auto_tls_hosts, ReadHosts),
       "additional host names and IP addresses for the --auto-tls certificate", "none", kClientTls},
      {"client-cert-file", kIgnored, kString, kNoClient},
      {"client-key-file", kIgnored, kString, kNoClient},

      {"peer-secret-file", Into(peer.secret_file),
       "file with one or two keys from \"kvctl peer-key\", shared by all members; used instead of "
       "certificates",
       "none", kPeerTls},
      {"peer-cert-file", Into(peer.cert_file),
       "certificate for https:// peer URLs, with any intermediate CAs (PEM)", "none", kPeerTls},
      {"peer-key-file", Into(peer.key_file), "private key for --peer-cert-file (PEM)", "none",
       kPeerTls},
      {"peer-client-cert-file", Into(peer.client_cert_file),
       "client certificate for connections to other members", "same as --peer-cert-file", kPeerTls},
      {"peer-client-key-file", Into(peer.client_key_file),
       "private key for --peer-client-cert-file", "same as --peer-key-file", kPeerTls},
      {"peer-trusted-ca-file", Into(peer.trusted_ca_file),
       "accept only members with a certificate from these CAs", "none", kPeerTls},
      {"peer-client-cert-auth", Into(peer.client_cert_auth),
       "authenticate members by their certificates; implied by --peer-trusted-ca-file", "false",
       kPeerTls},
      {"peer-crl-file", Into(peer.crl_file),
       "revocation list (CRL) for peer certificates (PEM or DER)", "none", kPeerTls},
      {"peer-cert-allowed-cn", Into(peer.allowed_common_names, ReadAllowlist),
       "accept only peer certificates with one of these common names", "any", kPeerTls},
      {"peer-cert-allowed-hostname", Into(peer.allowed_hostnames, ReadAllowlist),
       "accept only peer certificates that are valid for one of these hosts", "any", kPeerTls},
      {"peer-auto-tls", Into(peer.auto_tls),
       "generate a self-signed certificate, which encrypts traffic but does not authenticate "
       "members",
       "false", kPeerTls},
      {"peer-skip-client-san-verification", kIgnored, kBool,
       "kvd never checks a peer's source address against its certificate"},

      {"tls-min-version", Into(protocol.min, ReadTlsVersion),
       "minimum TLS version: TLS1.2 or TLS1.3", "TLS1.2", kAnyTls},
      {"tls-max-version", Into(protocol.max, ReadTlsVersion),
       "maximum TLS version; connections that use a peer secret always use TLS 1.3", "TLS1.3",
       kAnyTls},
      {"cipher-suites", Into(config, ReadCipherSuites).As(kList),
       "cipher suites for TLS 1.2, by their IANA names", "ECDHE with AES-GCM or ChaCha20", kAnyTls},
      {"self-signed-cert-validity",
       IntoClamped(config.tls_protocol.self_signed_years, 1, 1000, "years"),
       "lifetime of self-signed certificates in years", "1", kAnyTls},

      {"auth-root-password-file", Into(config.services.auth.root_password_file),
       "file with the root password; keeps authentication enabled", "none", kUsers},
      {"auth-new-clusters-only", Into(config.discovery.auth_new_clusters_only),
       "in a StatefulSet, use --auth-root-password-file only for a new cluster, not for an "
       "upgraded one",
       "false", kUsers},
      {"auth-users-file", Into(config.services.auth.users_file),
       "YAML file that declares users and the key prefixes they can access; reloaded automatically",
       "none", kUsers},
      {"auth-token", Into(config, ReadTokenKind),
       "token type: simple, or jwt,sign-method=RS256,priv-key=FILE[,pub-key=FILE]...[,ttl=5m]",
       "simple", kUsers},
      {"auth-token-ttl", Into(config, ReadAuthTokenTtl).OrDuration(absl::Seconds(1)),
       "time until an unused simple token expires, in seconds or as a duration such as 5m", "300",
       kUsers},
      {"bcrypt-cost", Into(config, ReadBcryptCost),
       "bcrypt cost for new password hashes; each increment doubles the hashing time", "10",
       kUsers},
      {"auth-kubernetes", Into(config.services.auth.kubernetes_audience),
       "let pods authenticate with ServiceAccount tokens issued for this audience", "none", kUsers},
  };
}

absl::Status CheckSecurity(Config& config) {
  for (tls::Settings* port : {&config.client_tls, &config.peer_tls}) {
    const std::string_view prefix = port == &config.peer_tls ? "--peer-" : "--";
    RETURN_IF_ERROR(CheckPort(prefix, *port));
    if (port->cert_file.empty() || !port->auto_tls) continue;
    port->auto_tls = false;
    config.warnings.push_back(fmt::format("{0}auto-tls is ignored: {0}cert-file is set", prefix));
  }
  const tls::Protocol& protocol = config.tls_protocol;
  if (protocol.min > protocol.max) {
    return InvalidArgument(
        "--tls-min-version=TLS1.3 is newer than --tls-max-version=TLS1.2; correct one");
  }
  if (!config.discovery.peer_secret_name.empty()) {
    if (config.discovery.statefulset.empty()) {
      return InvalidArgument(
          "--peer-secret-name requires --kubernetes-statefulset; use --peer-secret-file");
    }
    if (!config.peer_tls.secret_file.empty()) {
      return InvalidArgument(
          "--peer-secret-name and --peer-secret-file are mutually exclusive; remove one");
    }
  }
  if (!config.discovery.ca_secret_name.empty() &&
      (config.discovery.statefulset.empty() || !config.client_tls.auto_tls)) {
    return InvalidArgument(
        "--auto-tls-secret-name requires --kubernetes-statefulset and --auto-tls, and no "
        "--cert-file");
  }
  if (config.HasPeerSecret() && !config.peer_tls.trusted_ca_file.empty()) {
    config.warnings.emplace_back(
        "the peer port has both a secret and certificates, and either one grants access; remove "
        "the one that you do not need");
  }
  RETURN_IF_ERROR(CheckUsers(config));
  return CheckSchemes(config);
}

}  // namespace kv
