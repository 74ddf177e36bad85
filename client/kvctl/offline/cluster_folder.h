// The folder where `kvctl init` and `kvctl cert` keep the CA and the files for each host and
// client. docs/secure.md describes the layout. Error messages are suitable for showing to the user.
//
// Directories have mode 0700. Host secrets have mode 0640 so that the service can read them after
// they are copied to /etc/kvd, where new files inherit the kvd group. All writes are atomic.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/x509/issue.h"

namespace kv::kvctl {

// The host or client to which a certificate belongs.
struct CertificateHolder {
  std::string name;  // Must be safe as the name of a file.
  bool is_host = true;

  // These paths are relative to the cluster folder. Append .crt or .key to Stem().
  std::string Directory() const { return (is_host ? "hosts/" : "clients/") + name; }
  std::string Stem() const { return Directory() + (is_host ? "/server" : "/client"); }
};

class ClusterFolder {
 public:
  explicit ClusterFolder(std::string path) : path_(std::move(path)) {}

  std::string Path(const std::string& file) const;
  bool Has(const std::string& file) const;
  std::vector<std::string> List(const std::string& directory) const;  // Sorted. Empty on an error.
  absl::Status Write(const std::string& file, std::string_view content) const;
  absl::Status Move(const std::string& from, const std::string& to) const;
  std::vector<CertificateHolder> Holders() const;  // Hosts come first.

  absl::Status CreateCa(int64_t days) const;  // Never replaces a CA.
  // Writes a new key, its certificate and a copy of ca.crt. The certificate covers `hosts` and all
  // names in the previous one. Returns the expiry date, which is never later than the CA's.
  absl::StatusOr<std::string> Issue(const CertificateHolder& holder, std::vector<std::string> hosts,
                                    int64_t days) const;
  // Adds this client's certificates from the current CA to ca.crl and to each host's copy, then
  // deletes its active certificate so that renewal skips it. Returns the number revoked.
  absl::StatusOr<size_t> Revoke(const CertificateHolder& client) const;

 private:
  // Adds the client's current certificate, if any, to its file in issued/. Returns that file.
  absl::StatusOr<tls::File> RecordIssued(const CertificateHolder& client) const;
  absl::StatusOr<tls::File> ReadRevocations() const;  // The path is empty if there is no CRL.
  absl::StatusOr<tls::Signer> LoadCa(const tls::File& certificate) const;

  std::string path_;
};

}  // namespace kv::kvctl
