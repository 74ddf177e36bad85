#include "server/app/generated_ca.h"

#include <spdlog/spdlog.h>

#include <functional>

#include "absl/time/clock.h"
#include "base/sha256.h"
#include "base/status.h"
#include "base/x509/issue.h"
#include "server/api/auth/secrets.h"

namespace kv {
namespace {

constexpr char kCaCertificate[] = "ca.crt";
constexpr char kCaKey[] = "ca.key";
constexpr absl::Duration kYear = absl::Hours(365 * 24);
constexpr int kCaYears = 10;

}  // namespace

void GeneratedCa::Tick() {
  if (ticks_until_poll_ == 0) return;  // A poll is running.
  if (--ticks_until_poll_ > 0) return;
  parts_.platform.ca_secret->Read(
      OnLoop(parts_.loop, std::bind_front(&GeneratedCa::OnSecret, this)));
}

void GeneratedCa::OnSecret(absl::StatusOr<kube::Secret::Content> secret) {
  // ABORTED means that another member wrote the Secret first. The next poll reads its CA.
  if (absl::IsAborted(secret.status())) return Finish(absl::OkStatus());
  if (!secret.ok()) return Finish(secret.status());
  kube::Secret& stored = *parts_.platform.ca_secret;
  if (!secret->data.empty()) {
    if (const absl::Status status = Sign(secret->data); !status.ok()) return Finish(status);
    return stored.Publish(kCaCertificate, ca_[kCaCertificate],
                          OnLoop(parts_.loop, std::bind_front(&GeneratedCa::Finish, this)));
  }
  // The Secret is empty. Before creating a new CA, check whether another member may have the old
  // one.
  if (ca_.empty() && ticks_until_new_ca_ > 0) {
    cluster::BootstrapMarkerStore* const marker = parts_.platform.marker.get();
    if (marker == nullptr) return OnMarker(cluster::BootstrapMarker());
    return marker->Read(OnLoop(parts_.loop, std::bind_front(&GeneratedCa::OnMarker, this)));
  }
  // If the Secret was emptied, write the old CA back, because a new one would lock clients out.
  secret->data = ca_;
  if (ca_.empty()) {
    // Use a unique name, because OpenSSL tries only one of several trusted CAs with the same name.
    const absl::StatusOr<tls::PemPair> made =
        tls::IssueCertificate({.kind = tls::CertificateRequest::Kind::kCa,
                               .common_name = "kvd CA " + HexOf(auth::RandomSecret()).substr(0, 8),
                               .expires = absl::Now() + kCaYears * kYear},
                              nullptr);
    if (!made.ok()) return Finish(made.status());
    secret->data = {{kCaCertificate, made->certificate}, {kCaKey, made->key}};
  }
  stored.Write(*secret, OnLoop(parts_.loop, std::bind_front(&GeneratedCa::OnSecret, this)));
}

// Decides when to create a new CA, after this process found the Secret empty and has no copy to
// restore. If the bootstrap marker shows an existing cluster, or this member already has a
// certificate, other members may still hold the old CA, so give them time to write it back.
void GeneratedCa::OnMarker(const absl::StatusOr<cluster::BootstrapMarker>& marker) {
  if (!marker.ok()) return Finish(marker.status());
  if (marker->phase != cluster::BootstrapMarker::Phase::kFormed &&
      parts_.port.context() == nullptr) {
    ticks_until_new_ca_ = 0;
    return Finish(absl::OkStatus());
  }
  Finish(absl::NotFoundError(
      "it is empty, and a new CA will be generated unless a member restores the old one soon"));
  ticks_until_new_ca_ -= ticks_until_poll_;
}

// Issues and loads a new client port certificate if the CA has changed or a renewal is due.
absl::Status GeneratedCa::Sign(Entries ca) {
  const absl::Time now = absl::Now();
  if (ca == ca_ && now < renew_at_) return absl::OkStatus();
  ASSIGN_OR_RETURN(const tls::Signer signer,
                   tls::FindSigner({kCaCertificate, ca[kCaCertificate]}, {kCaKey, ca[kCaKey]}));
  const tls::Credentials::Options& port = parts_.port.options();
  const absl::Duration lifetime = port.protocol.self_signed_years * kYear;
  tls::CertificateRequest request{.hosts = port.hosts, .expires = now + lifetime};
  request.hosts.insert(request.hosts.end(), {"localhost", "127.0.0.1"});
  ASSIGN_OR_RETURN(const tls::PemPair made, tls::IssueCertificate(request, &signer));
  // Append the CA certificate, so that kvctl in the pod can use this file to trust the server, and
  // so that the reported expiry covers the CA too.
  RETURN_IF_ERROR(tls::WriteKeyFile(
      {port.settings.cert_file, made.key + made.certificate + ca[kCaCertificate]}));
  RETURN_IF_ERROR(parts_.port.Load());
  ca_ = std::move(ca);
  renew_at_ = now + lifetime / 2;
  return absl::OkStatus();
}

// Ends a poll and schedules the next one, which comes sooner while the port has no certificate.
void GeneratedCa::Finish(const absl::Status& result) {
  const bool has_certificate = parts_.port.context() != nullptr;
  ticks_until_poll_ = has_certificate ? kTicksPerPoll : 1;
  const std::string before = std::exchange(warning_, "");
  if (result.ok()) return;
  warning_ = fmt::format(
      "cannot use the CA in the Secret {}: {}; {}", parts_.platform.ca_secret->name(),
      Message(result),
      has_certificate ? "keeping the current certificate" : "waiting for a certificate");
  if (warning_ != before) spdlog::warn("{}", warning_);
}

}  // namespace kv
