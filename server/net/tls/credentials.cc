#include "server/net/tls/credentials.h"

#include <fcntl.h>
#include <openssl/x509.h>
#include <spdlog/spdlog.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

#include "absl/time/clock.h"
#include "base/descriptor.h"
#include "base/status.h"
#include "base/x509/issue.h"
#include "base/x509/names.h"
#include "storage/disk/disk_watch.h"
#include "storage/disk/files.h"
#include "storage/disk/pinned_directory.h"

namespace kv::tls {
namespace {

// Renew a self-signed certificate this long before it expires, ahead of the expiry warnings.
constexpr absl::Duration kRenewalLeadTime = absl::Hours(30 * 24);

std::string Date(absl::Time time) {
  return absl::FormatTime("%Y-%m-%dT%H:%M:%SZ", time, absl::UTCTimeZone());
}

}  // namespace

absl::Status WriteKeyFile(const File& file) {
  // WriteFileAtomically writes to this temporary file and renames it. Create the file first with
  // mode 0600, so that the key file ends up with that mode.
  const std::string temporary = file.path + ".tmp";
  const std::optional<PinnedPath> pinned = ThePinnedDirectory()->ResolveForWrite(temporary);
  if (!pinned) return Unavailable("cannot create {}: the data directory was emptied", temporary);
  unlink(pinned->path.c_str());
  const Descriptor out(open(pinned->path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600));
  if (out.get() >= 0) return WriteFileAtomically(WatchedDisk(), file.path, file.content);
  return Unavailable("cannot create {}: {}", temporary, std::strerror(errno));
}

absl::Status Credentials::Load() {
  RETURN_IF_ERROR(RenewSelfSigned());
  RETURN_IF_ERROR(Use(Read()));
  UpdateWarnings();
  return absl::OkStatus();
}

void Credentials::Reload() {
  const std::shared_ptr<const Context> current = context();
  if (current == nullptr) return;
  // Ignore a failed renewal. UpdateWarnings reports the certificate once it has expired.
  if (current->certificates_expire() < absl::Now() + kRenewalLeadTime) {
    RenewSelfSigned().IgnoreError();
  }
  const absl::StatusOr<Files> before = std::exchange(last_read_, Read());
  // Use changed files once two consecutive reads agree. UpdateWarnings reports any error.
  if (last_read_ == before && last_read_ != last_tried_) Use(last_read_).IgnoreError();
  UpdateWarnings();
}

absl::Status Credentials::RenewSelfSigned() const {
  if (!options_.settings.auto_tls) return absl::OkStatus();
  const std::string& path = options_.settings.cert_file;
  const auto old = ParseCertificates(ReadKeyFile(path).value_or(File()));
  const bool still_valid =
      old.ok() &&
      TimeOf(X509_get0_notAfter(old->front().get())) >= absl::Now() + kRenewalLeadTime &&
      std::ranges::all_of(options_.hosts, [&old](const std::string& host) {
        return IsValidFor(*old->front(), host);
      });
  if (still_valid) return absl::OkStatus();
  CertificateRequest request{
      .kind = CertificateRequest::Kind::kAutoTls,
      .hosts = options_.hosts,
      .expires = absl::Now() + options_.protocol.self_signed_years * absl::Hours(365 * 24)};
  request.hosts.emplace(request.hosts.begin(), "localhost");
  ASSIGN_OR_RETURN(const PemPair made, IssueCertificate(request, nullptr));
  return WriteKeyFile({path, made.certificate + made.key});
}

absl::StatusOr<Files> Credentials::Read() const {
  const Settings& settings = options_.settings;
  Files files;
  ASSIGN_OR_RETURN(files.cert, ReadKeyFile(settings.cert_file));
  ASSIGN_OR_RETURN(files.key, ReadKeyFile(settings.key_file));
  ASSIGN_OR_RETURN(files.client_cert, ReadKeyFile(settings.client_cert_file));
  ASSIGN_OR_RETURN(files.client_key, ReadKeyFile(settings.client_key_file));
  ASSIGN_OR_RETURN(files.trusted_ca, ReadKeyFile(settings.trusted_ca_file));
  ASSIGN_OR_RETURN(files.crl, ReadKeyFile(settings.crl_file));
  ASSIGN_OR_RETURN(files.secret, ReadKeyFile(settings.secret_file));
  return files;
}

absl::Status Credentials::Use(const absl::StatusOr<Files>& files) {
  last_tried_ = files;
  const absl::StatusOr<std::shared_ptr<const Context>> made =
      files.ok() ? Context::Make(options_.settings, options_.protocol, *files) : files.status();
  last_use_status_ = made.status();
  RETURN_IF_ERROR(last_use_status_);
  {
    const MutexLock lock(mutex_);
    context_ = *made;
  }
  std::string details;
  if ((*made)->certificate() != nullptr) {
    details = fmt::format(" certificate={} expires={}", files->cert.path,
                          Date((*made)->certificates_expire()));
  }
  for (const SecretKey& key : (*made)->keys()) details += " key-id=" + key.id;
  spdlog::info("loaded the TLS files for the {} port:{}", options_.port, details);
  return absl::OkStatus();
}

std::vector<std::string> Credentials::FindWarnings() const {
  const std::shared_ptr<const Context> current = context();
  const Settings& settings = options_.settings;
  const absl::Time now = absl::Now();
  std::vector<std::string> found;
  if (!last_use_status_.ok()) {
    found.push_back(
        fmt::format("cannot reload the {} port's TLS files, still using the previous ones: {}",
                    options_.port, Message(last_use_status_)));
  }
  if (current->certificates_expire() < now) {
    found.push_back(
        fmt::format("certificate expired: the {} port's certificate was valid until {}; replace it",
                    options_.port, Date(current->certificates_expire())));
  }
  if (current->revocation_lists_expire() < now) {
    found.push_back(fmt::format("the revocation list {} expired at {}, but is still enforced",
                                settings.crl_file, Date(current->revocation_lists_expire())));
  }
  for (const std::string& path :
       {settings.key_file, settings.client_key_file, settings.secret_file}) {
    struct stat info{};
    if (path.empty() || stat(path.c_str(), &info) != 0 || (info.st_mode & S_IROTH) == 0) continue;
    found.push_back(fmt::format("the key file {0} is world-readable; run: chmod o-r {0}", path));
  }
  X509* const certificate = current->certificate();
  if (certificate == nullptr) return found;
  if (const absl::Time begins = TimeOf(X509_get0_notBefore(certificate)); begins > now) {
    found.push_back(fmt::format("the certificate {} is not valid before {}; check the clock",
                                settings.cert_file, Date(begins)));
  }
  for (const std::string& host : options_.hosts) {
    if (IsValidFor(*certificate, host)) continue;
    found.push_back(
        fmt::format("the certificate {} is not valid for {}, which this member advertises; add it "
                    "to the subject alternative names",
                    settings.cert_file, host));
  }
  return found;
}

void Credentials::UpdateWarnings() {
  std::vector<std::string> found = FindWarnings();
  for (const std::string& warning : found) {
    if (std::ranges::count(warnings_, warning) == 0) spdlog::warn("{}", warning);
  }
  warnings_ = std::move(found);
}

std::shared_ptr<const Context> Credentials::context() const {
  const MutexLock lock(mutex_);
  return context_;
}

void Credentials::SetDisk(std::string uuid) {
  const MutexLock lock(mutex_);
  disk_ = std::move(uuid);
}

std::string Credentials::disk() const {
  const MutexLock lock(mutex_);
  return disk_;
}

}  // namespace kv::tls
