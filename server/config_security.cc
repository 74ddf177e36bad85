#include "server/config_security.h"

#include <algorithm>

#include "server/config_values.h"
#include "storage/status.h"

namespace kv {
namespace {

constexpr std::string_view kClientTls = "TLS for clients";
constexpr std::string_view kPeerTls = "TLS between members";
constexpr std::string_view kAnyTls = "TLS on all ports";

absl::Status ReadField(std::string_view text, std::string& target) {
  target = text;
  return absl::OkStatus();
}

absl::Status ReadField(std::string_view text, bool& target) {
  ASSIGN_OR_RETURN(target, ReadBool(text));
  return absl::OkStatus();
}

absl::Status ReadField(std::string_view text, std::vector<std::string>& target) {
  target.clear();
  for (const std::string& part : Split(text, ',')) {
    if (!Trim(part).empty()) target.emplace_back(Trim(part));
  }
  return absl::OkStatus();
}

absl::Status ReadField(std::string_view text, tls::Version& target) {
  if (text.empty()) return absl::OkStatus();
  if (text != "TLS1.2" && text != "TLS1.3") return Wrong("must be TLS1.2 or TLS1.3");
  target = text == "TLS1.2" ? tls::Version::kTls12 : tls::Version::kTls13;
  return absl::OkStatus();
}

template <auto kPart, auto kField>
absl::Status Sets(std::string_view text, Config& config) {
  return ReadField(text, config.*kPart.*kField);
}

const Url* FindScheme(const std::vector<Url>& urls, Url::Scheme scheme) {
  const auto found = std::ranges::find(urls, scheme, &Url::scheme);
  return found == urls.end() ? nullptr : &*found;
}

// `prefix` begins the flags of the port.
absl::Status CheckPort(std::string_view prefix, const tls::Settings& port) {
  const auto wrong = [prefix](std::string_view rule) {
    return Wrong(fmt::format(fmt::runtime(rule), prefix));
  };
  if (port.cert_file.empty() != port.key_file.empty()) {
    return wrong("{0}cert-file and {0}key-file belong together; set both");
  }
  if (port.client_cert_file.empty() != port.client_key_file.empty()) {
    return wrong("{0}client-cert-file and {0}client-key-file belong together; set both");
  }
  const bool checks = port.client_cert_auth || !port.crl_file.empty() ||
                      !port.allowed_common_names.empty() || !port.allowed_hostnames.empty();
  if (checks && port.trusted_ca_file.empty()) {
    return wrong(
        "{0}trusted-ca-file is missing: {0}client-cert-auth, revocation lists and allowed names "
        "need the CA that signs the certificates of callers");
  }
  if (!port.trusted_ca_file.empty() && !port.has_certificate()) {
    return wrong("{0}trusted-ca-file needs a certificate; set {0}cert-file and {0}key-file");
  }
  if (!port.allowed_common_names.empty() && !port.allowed_hostnames.empty()) {
    return wrong("{0}cert-allowed-cn and {0}cert-allowed-hostname exclude each other; remove one");
  }
  return absl::OkStatus();
}

absl::Status CheckSchemes(Config& config) {
  const auto needs = [](const std::vector<Url>& urls, bool has, std::string_view flags) {
    const Url* https = FindScheme(urls, Url::Scheme::kHttps);
    if (https == nullptr || has) return absl::OkStatus();
    return Wrong(fmt::format("cannot listen on {} without keys; set {}", https->Text(), flags));
  };
  const bool for_clients = config.client_tls.has_certificate();
  const bool for_peers = config.peer_tls.has_certificate();
  constexpr std::string_view kClientFlags = "--cert-file and --key-file, or --auto-tls";
  RETURN_IF_ERROR(needs(config.listen_client_urls, for_clients, kClientFlags));
  RETURN_IF_ERROR(needs(config.listen_metrics_urls, for_clients, kClientFlags));
  RETURN_IF_ERROR(needs(config.listen_peer_urls, for_peers || config.HasPeerSecret(),
                        "--peer-secret-file, or --peer-cert-file and --peer-key-file"));
  const auto warn = [&config](const std::vector<Url>& urls, std::string_view flag) {
    const Url* http = FindScheme(urls, Url::Scheme::kHttp);
    if (http == nullptr) return;
    config.warnings.push_back(
        fmt::format("{} does not use TLS, although there is a certificate; write https:// in {}",
                    http->Text(), flag));
  };
  if (for_clients) warn(config.listen_client_urls, "--listen-client-urls");
  if (for_peers && !config.HasPeerSecret()) warn(config.listen_peer_urls, "--listen-peer-urls");
  return absl::OkStatus();
}

}  // namespace

// NOLINTNEXTLINE(readability-function-size): a table.
std::vector<Flag> SecurityFlags() {
  using enum FlagStance;
  using enum FlagKind;
  using Port = tls::Settings;
  constexpr auto kClient = &Config::client_tls;
  constexpr auto kPeer = &Config::peer_tls;
  constexpr auto kProtocol = &Config::tls_protocol;
  constexpr std::string_view kNoClient = "kvd does not call its own client port";
  return {
      {"cert-file", kUsed, kValue, "certificate for https:// URLs, with its intermediate CAs (PEM)",
       kClientTls, "none", Sets<kClient, &Port::cert_file>},
      {"key-file", kUsed, kValue, "private key of that certificate (PEM)", kClientTls, "none",
       Sets<kClient, &Port::key_file>},
      {"trusted-ca-file", kUsed, kValue, "accept only clients with a certificate from these CAs",
       kClientTls, "none", Sets<kClient, &Port::trusted_ca_file>},
      {"client-cert-auth", kUsed, kSwitch,
       "authenticate clients by their certificates; needs --trusted-ca-file", kClientTls, "false",
       Sets<kClient, &Port::client_cert_auth>},
      {"client-crl-file", kUsed, kValue, "list of revoked client certificates (PEM or DER)",
       kClientTls, "none", Sets<kClient, &Port::crl_file>},
      {"client-cert-allowed-hostname", kUsed, kList,
       "accept only client certificates that are valid for one of these hosts", kClientTls, "any",
       Sets<kClient, &Port::allowed_hostnames>},
      {"auto-tls", kUsed, kSwitch, "make a self-signed certificate if there is no --cert-file",
       kClientTls, "false", Sets<kClient, &Port::auto_tls>},
      {"client-cert-file", kIgnored, kValue, kNoClient},
      {"client-key-file", kIgnored, kValue, kNoClient},

      {"peer-secret-file", kUsed, kValue,
       "one or two keys from \"kvctl peer-key\" that all members share; replaces certificates",
       kPeerTls, "none", Sets<kPeer, &Port::secret_file>},
      {"peer-cert-file", kUsed, kValue,
       "certificate for https:// peer URLs, with its intermediate CAs (PEM)", kPeerTls, "none",
       Sets<kPeer, &Port::cert_file>},
      {"peer-key-file", kUsed, kValue, "private key of that certificate (PEM)", kPeerTls, "none",
       Sets<kPeer, &Port::key_file>},
      {"peer-client-cert-file", kUsed, kValue, "certificate for calls to other members", kPeerTls,
       "same as --peer-cert-file", Sets<kPeer, &Port::client_cert_file>},
      {"peer-client-key-file", kUsed, kValue, "private key of that certificate", kPeerTls,
       "same as --peer-key-file", Sets<kPeer, &Port::client_key_file>},
      {"peer-trusted-ca-file", kUsed, kValue,
       "accept only members with a certificate from these CAs", kPeerTls, "none",
       Sets<kPeer, &Port::trusted_ca_file>},
      {"peer-client-cert-auth", kUsed, kSwitch,
       "authenticate members by their certificates; --peer-trusted-ca-file implies it", kPeerTls,
       "false", Sets<kPeer, &Port::client_cert_auth>},
      {"peer-crl-file", kUsed, kValue, "list of revoked certificates of members (PEM or DER)",
       kPeerTls, "none", Sets<kPeer, &Port::crl_file>},
      {"peer-cert-allowed-cn", kUsed, kList,
       "accept only certificates of members with one of these common names", kPeerTls, "any",
       Sets<kPeer, &Port::allowed_common_names>},
      {"peer-cert-allowed-hostname", kUsed, kList,
       "accept only certificates of members that are valid for one of these hosts", kPeerTls, "any",
       Sets<kPeer, &Port::allowed_hostnames>},
      {"peer-auto-tls", kUsed, kSwitch,
       "make a self-signed certificate; encrypts, but does not authenticate members", kPeerTls,
       "false", Sets<kPeer, &Port::auto_tls>},
      {"peer-skip-client-san-verification", kIgnored, kSwitch,
       "kvd never compares the source address of a member with its certificate"},

      {"tls-min-version", kUsed, kValue, "oldest version of TLS: TLS1.2 or TLS1.3", kAnyTls,
       "TLS1.2", Sets<kProtocol, &tls::Protocol::min>},
      {"tls-max-version", kUsed, kValue, "newest version of TLS; a peer secret always uses TLS1.3",
       kAnyTls, "TLS1.3", Sets<kProtocol, &tls::Protocol::max>},
      {"cipher-suites", kUsed, kList, "cipher suites for TLS 1.2, by their IANA names", kAnyTls,
       "ECDHE with AES-GCM or ChaCha20", Sets<kProtocol, &tls::Protocol::cipher_suites>},
      {"self-signed-cert-validity", kUsed, kValue, "lifetime of self-signed certificates in years",
       kAnyTls, "1",
       [](std::string_view text, Config& config) {
         return ReadNumber(text, 1, 1000, "years", config.tls_protocol.self_signed_years);
       }},
  };
}

absl::Status CheckSecurity(Config& config) {
  for (tls::Settings* port : {&config.client_tls, &config.peer_tls}) {
    const std::string_view prefix = port == &config.peer_tls ? "--peer-" : "--";
    RETURN_IF_ERROR(CheckPort(prefix, *port));
    if (port->cert_file.empty() || !std::exchange(port->auto_tls, false)) continue;
    config.warnings.push_back(fmt::format("{0}auto-tls is ignored: {0}cert-file is set", prefix));
  }
  const tls::Protocol& protocol = config.tls_protocol;
  if (protocol.min > protocol.max) {
    return Wrong("--tls-min-version=TLS1.3 is newer than --tls-max-version=TLS1.2; correct one");
  }
  if (protocol.min == tls::Version::kTls13 && !protocol.cipher_suites.empty()) {
    return Wrong("--cipher-suites has no effect with --tls-min-version=TLS1.3; remove one");
  }
  if (!config.discovery.peer_secret_name.empty()) {
    if (config.discovery.statefulset.empty()) {
      return Wrong("--peer-secret-name needs --kubernetes-statefulset; use --peer-secret-file");
    }
    if (!config.peer_tls.secret_file.empty()) {
      return Wrong("--peer-secret-name and --peer-secret-file exclude each other; remove one");
    }
  }
  if (config.HasPeerSecret() && !config.peer_tls.trusted_ca_file.empty()) {
    config.warnings.emplace_back(
        "the peer port has a secret and certificates, and either one lets a caller in; remove the "
        "one that you do not need");
  }
  return CheckSchemes(config);
}

}  // namespace kv
