// The folder where `kvctl init` and `kvctl cert` keep the CA and the files for each host and
// client. docs/operate/security.md describes the layout. Error messages are suitable for showing to
// the user.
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
  std::string name;  // Must be safe to use as a file name.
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
  // Returns the sorted names in `directory`, or an empty list on an error.
  std::vector<std::string> List(const std::string& directory) const;
  absl::Status Write(const std::string& file, std::string_view content) const;
  absl::Status Move(const std::string& from, const std::string& to) const;
  // Returns the hosts and then the clients that have a certificate in this folder.
  std::vector<CertificateHolder> Holders() const;

  absl::Status CreateCa(int64_t days) const;  // Fails if the folder already has a CA.
  // Writes a new key, its certificate and a copy of ca.crt for `holder`. The certificate covers
  // `hosts` and all host names in the holder's previous certificate. Returns the expiry date, which
  // is never later than the CA's.
  absl::StatusOr<std::string> Issue(const CertificateHolder& holder, std::vector<std::string> hosts,
                                    int64_t days) const;
  // Revokes all certificates that the current CA has issued to `client`, by adding them to ca.crl
  // and to each host's copy of it. Also deletes the client's certificate file, so that it won't be
  // renewed. Returns the number of revoked certificates.
  absl::StatusOr<size_t> Revoke(const CertificateHolder& client) const;

 private:
  // Appends the client's current certificate, if any, to issued/<name>.crt, which collects all
  // certificates ever issued to that client. Returns that file.
  absl::StatusOr<tls::File> RecordIssued(const CertificateHolder& client) const;
  // Reads the certificate revocation list (CRL). Returns an empty File if there is none.
  absl::StatusOr<tls::File> ReadRevocations() const;
  absl::StatusOr<tls::Signer> LoadCa(const tls::File& certificate) const;

  std::string path_;
};

}  // namespace kv::kvctl
