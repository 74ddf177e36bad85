#include "client/kvctl/provision/cluster_folder.h"

#include <openssl/x509v3.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>

#include "absl/time/clock.h"
#include "base/owned_path.h"
#include "base/secret_key.h"
#include "base/x509/names.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/cli/printing.h"
#include "client/kvctl/files/owner_env.h"
#include "storage/disk/files.h"

namespace kv::kvctl {
namespace {

constexpr std::string_view kReplaceCa = "see \"Replace the CA\" in docs/operate/security.md";

std::string UtcDay(absl::Time time) {
  return absl::FormatTime("%Y-%m-%d", time, absl::UTCTimeZone());
}

}  // namespace

std::string ClusterFolder::Path(const std::string& file) const {
  return std::filesystem::path(path_) / file;
}

bool ClusterFolder::Has(const std::string& file) const {
  struct stat about{};
  return lstat(Path(file).c_str(), &about) == 0;
}

std::vector<std::string> ClusterFolder::List(const std::string& directory) const {
  std::vector<std::string> names;
  std::error_code ignored;
  for (const auto& entry : std::filesystem::directory_iterator(Path(directory), ignored)) {
    names.push_back(entry.path().filename());
  }
  std::ranges::sort(names);
  return names;
}

absl::Status ClusterFolder::Write(const std::string& file, std::string_view content) const {
  const mode_t mask = umask(077);
  const absl::Status written = WriteAsOwner(Path(file), content, /*create_parents=*/true);
  umask(mask);
  RETURN_IF_ERROR(AsGeneralError(written));
  // Certificates and CRLs are public. kvd.yaml must be world-readable too, or kvd could not read it
  // on the host: it overwrites the packaged /etc/kvd/kvd.yaml, which keeps its group, root.
  const bool is_public =
      file.ends_with(".crt") || file.ends_with(".crl") || file.ends_with("/kvd.yaml");
  // Secrets that get copied to hosts are in hosts/ and retiring/, and become group-readable. All
  // other secrets stay private to the owner.
  if (!is_public && !file.starts_with("hosts/") && !file.starts_with("retiring/")) {
    return absl::OkStatus();
  }
  const auto set_mode = [&](const char* name) { return chmod(name, is_public ? 0644 : 0640); };
  if (OwnedPath(Path(file)).Call(set_mode) == 0) return absl::OkStatus();
  return FailedPrecondition("cannot set the mode of {}: {}", Path(file), std::strerror(errno));
}

absl::Status ClusterFolder::Move(const std::string& from, const std::string& to) const {
  return AsGeneralError(Rename(OwnerEnv(), Path(from), Path(to)));
}

std::vector<CertificateHolder> ClusterFolder::Holders() const {
  std::vector<CertificateHolder> holders;
  for (const std::string& name : List("hosts")) holders.push_back({.name = name, .is_host = true});
  for (const std::string& name : List("clients")) {
    holders.push_back({.name = name, .is_host = false});
  }
  std::erase_if(holders, [this](const auto& holder) { return !Has(holder.Stem() + ".crt"); });
  return holders;
}

absl::Status ClusterFolder::CreateCa(int64_t days) const {
  if (Has("ca.crt") || Has("ca.key")) {
    return FailedPrecondition("{} already has a CA; use another --dir, or {}", path_, kReplaceCa);
  }
  // Give the CA a unique name, because a client may trust the CAs of several clusters.
  const tls::CertificateRequest request{.kind = tls::CertificateRequest::Kind::kCa,
                                        .common_name = "kvd CA " + NewSecretKey().substr(0, 12),
                                        .expires = absl::Now() + days * absl::Hours(24)};
  ASSIGN_OR_RETURN(const tls::PemPair ca, tls::IssueCertificate(request, nullptr));
  // If the folder is new or empty, keep its secrets out of Git.
  if (List("").empty()) {
    RETURN_IF_ERROR(Write(".gitignore",
                          "# This directory contains secrets.\n"
                          "*\n"));
  }
  RETURN_IF_ERROR(Write("ca.key", ca.key));
  return Write("ca.crt", ca.certificate);
}

absl::StatusOr<tls::Signer> ClusterFolder::LoadCa(const tls::File& certificate) const {
  ASSIGN_OR_RETURN(const tls::File key, tls::ReadKeyFile(Path("ca.key")));
  absl::StatusOr<tls::Signer> ca = tls::FindSigner(certificate, key);
  if (!absl::IsNotFound(ca.status())) return ca;
  return FailedPrecondition("{}; restore both files, or {}", Message(ca.status()), kReplaceCa);
}

absl::StatusOr<std::string> ClusterFolder::Issue(const CertificateHolder& holder,
                                                 std::vector<std::string> hosts,
                                                 int64_t days) const {
  if (!Has("ca.crt")) {
    return FailedPrecondition(
        "cannot find {}; set --dir to the `kvctl init` directory, or run `kvctl cert ca`",
        Path("ca.crt"));
  }
  ASSIGN_OR_RETURN(const tls::File trusted, tls::ReadKeyFile(Path("ca.crt")));
  ASSIGN_OR_RETURN(const tls::Signer ca, LoadCa(trusted));
  const absl::Time ca_expires = tls::TimeOf(X509_get0_notAfter(ca.certificate.get()));
  if (ca_expires < absl::Now()) {
    return FailedPrecondition("the CA expired on {}; {}", UtcDay(ca_expires), kReplaceCa);
  }
  // When renewing a certificate, keep the host names of the previous one.
  if (Has(holder.Stem() + ".crt")) {
    ASSIGN_OR_RETURN(const tls::File file, tls::ReadKeyFile(Path(holder.Stem() + ".crt")));
    ASSIGN_OR_RETURN(const tls::Chain current, tls::ParseCertificates(file));
    for (const std::string& host : tls::HostsOf(*current.front())) hosts.push_back(host);
  }
  std::ranges::sort(hosts);
  hosts.erase(std::ranges::unique(hosts).begin(), hosts.end());
  using enum tls::CertificateRequest::Kind;
  const tls::CertificateRequest request{
      .kind = holder.is_host ? kServer : kClient,
      .common_name = holder.name.substr(0, tls::CertificateRequest::kNameBytesMax),
      .hosts = std::move(hosts),
      .expires = std::min(absl::Now() + days * absl::Hours(24), ca_expires)};
  if (request.expires == ca_expires) {
    Warn(fmt::format("the certificate for {} expires with the CA, on {}; {}", holder.name,
                     UtcDay(ca_expires), kReplaceCa));
  }
  ASSIGN_OR_RETURN(const tls::PemPair pair, tls::IssueCertificate(request, &ca));
  // Record the old certificate before overwriting it, because it stays valid and may have to be
  // revoked. It is usually recorded already, unless the command that issued it was interrupted.
  if (!holder.is_host) RETURN_IF_ERROR(RecordIssued(holder).status());
  RETURN_IF_ERROR(Write(holder.Directory() + "/ca.crt", trusted.content));
  RETURN_IF_ERROR(Write(holder.Stem() + ".key", pair.key));
  RETURN_IF_ERROR(Write(holder.Stem() + ".crt", pair.certificate));
  if (!holder.is_host) RETURN_IF_ERROR(RecordIssued(holder).status());
  return UtcDay(request.expires);
}

absl::StatusOr<tls::File> ClusterFolder::RecordIssued(const CertificateHolder& client) const {
  const std::string all = "issued/" + client.name + ".crt", newest = client.Stem() + ".crt";
  ASSIGN_OR_RETURN(tls::File issued, tls::ReadKeyFile(Has(all) ? Path(all) : ""));
  ASSIGN_OR_RETURN(const tls::File current, tls::ReadKeyFile(Has(newest) ? Path(newest) : ""));
  issued.path = Path(all);
  // Nothing needs to be added if the current certificate is already recorded, or if there is none.
  if (issued.content.find(current.content) != std::string::npos) return issued;
  issued.content += current.content;
  RETURN_IF_ERROR(Write(all, issued.content));
  return issued;
}

absl::StatusOr<tls::File> ClusterFolder::ReadRevocations() const {
  // If ca.crl is missing, fall back to a host's copy, so that earlier revocations are preserved.
  std::string file = "ca.crl";
  for (const CertificateHolder& holder : Holders()) {
    if (!Has(file)) file = holder.Directory() + "/ca.crl";
  }
  return tls::ReadKeyFile(Has(file) ? Path(file) : "");
}

absl::StatusOr<size_t> ClusterFolder::Revoke(const CertificateHolder& client) const {
  ASSIGN_OR_RETURN(const tls::File issued, RecordIssued(client));
  if (issued.content.empty()) {
    return FailedPrecondition("{} has no client certificate for {}; check the name and --dir",
                              path_, client.name);
  }
  ASSIGN_OR_RETURN(tls::Chain revoked, tls::ParseCertificates(issued));
  ASSIGN_OR_RETURN(const tls::File trusted, tls::ReadKeyFile(Path("ca.crt")));
  ASSIGN_OR_RETURN(const tls::Signer ca, LoadCa(trusted));
  ASSIGN_OR_RETURN(const tls::Chain cas, tls::ParseCertificates(trusted));
  // Only certificates that the current CA issued can be revoked, so drop the others from the list.
  // If one comes from an older CA that is still trusted, it stays valid, which is reported below.
  bool some_stay_valid = false;
  std::erase_if(revoked, [&](const tls::Owned<X509>& certificate) {
    const auto has_issued = [&certificate](const tls::Owned<X509>& issuer) {
      return X509_check_issued(issuer.get(), certificate.get()) == X509_V_OK;
    };
    if (has_issued(ca.certificate)) return false;
    some_stay_valid = some_stay_valid || std::ranges::any_of(cas, has_issued);
    return true;
  });
  ASSIGN_OR_RETURN(const tls::File old, ReadRevocations());
  ASSIGN_OR_RETURN(const std::string lists, tls::AddRevocations(old, revoked, ca, cas));
  RETURN_IF_ERROR(Write("ca.crl", lists));
  for (const CertificateHolder& holder : Holders()) {
    if (holder.is_host) RETURN_IF_ERROR(Write(holder.Directory() + "/ca.crl", lists));
  }
  const std::string path = Path(client.Stem() + ".crt");
  if (Has(client.Stem() + ".crt") &&
      OwnedPath(path).Call([](const char* name) { return unlink(name); }) != 0) {
    return FailedPrecondition("cannot delete {}: {}", path, std::strerror(errno));
  }
  if (!some_stay_valid) return revoked.size();
  return FailedPrecondition(
      "a certificate for {} remains valid because it was issued by the old CA in ca.crt; copy {} "
      "to each host and remove the old CA; {}",
      client.name, Path("ca.crl"), kReplaceCa);
}

}  // namespace kv::kvctl
