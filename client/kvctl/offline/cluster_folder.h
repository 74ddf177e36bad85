// The folder in which `kvctl init` and `kvctl cert` keep the CA, and the files for each host and
// client. docs/secure.md lists its files. The messages of errors are for the user.
//
// Directories have the mode 0700. The secrets of hosts have 0640, so that the service can read a
// copy in /etc/kvd, which gives each new file the group kvd. Each file is replaced atomically.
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

  // The paths are relative to the folder of the cluster. Stem() lacks only .crt or .key.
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
  // Writes a new key, its certificate and a copy of ca.crt. Returns the date of the expiry, which
  // is never after that of the CA. It has the names of the old certificate, and `hosts`.
  absl::StatusOr<std::string> Issue(const CertificateHolder& holder, std::vector<std::string> hosts,
                                    int64_t days) const;
  // Adds all certificates that the client ever got to ca.crl, here and in the folder of each host.
  // Then deletes the client's certificate, so that a renewal skips it. Returns their number.
  absl::StatusOr<size_t> Revoke(const CertificateHolder& client) const;

 private:
  // Adds the client's current certificate, if any, to its file in issued/. Returns that file.
  absl::StatusOr<tls::File> RecordIssued(const CertificateHolder& client) const;
  absl::StatusOr<tls::File> ReadRevocations() const;  // The file has no path if there is none.
  absl::StatusOr<tls::Signer> LoadCa(const tls::File& certificate) const;

  std::string path_;
};

}  // namespace kv::kvctl
