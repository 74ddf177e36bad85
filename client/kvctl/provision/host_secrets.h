// Finds the secrets that a decommissioned host knew, and generates new ones for `kvctl retire`.
//
// The list comes from the host's files in the cluster folder: kvd.yaml, the package's `environment`
// file and the users file. A setting whose name suggests a secret counts as one unless it is known
// to be public, so a secret that kvctl knows nothing about is still reported.
#pragma once

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "client/kvctl/provision/cluster_folder.h"

namespace kv::kvctl {

struct HostSecret {
  enum class Kind {
    kManual,  // Only the operator can replace it.
    // A user's password from --auth-users-file that the host had in plaintext.
    kPassword,
    kJwtKey,  // The key that signs JWTs.
  };
  Kind kind = Kind::kManual;
  std::string name;    // The name shown to the operator. Never contains the secret.
  std::string advice;  // How to replace it by hand.

  // The remaining fields tell kvctl how to replace the secret. If `file` is empty, it can't.
  std::string directory = {};  // The host's directory in the cluster folder.
  std::string file = {};       // The secret's file name in that directory.
  std::string setting = {};    // The setting that refers to the file.
  std::string user = {};       // The user whose password it is, for kPassword.
};

// Returns the directory of a host that is being retired. The first run moves it into retiring/.
std::string DirectoryOfRetired(const ClusterFolder& folder, const std::string& host);

// Returns the secrets of `hosts`, except the peer secret, backup key and root password that
// `kvctl init` wrote, which are always replaced. Fails if it cannot read their settings.
absl::StatusOr<std::vector<HostSecret>> FindSecrets(const ClusterFolder& folder,
                                                    const std::vector<std::string>& hosts);

// Returns the files in a host's `directory` that are neither its settings nor its secrets and
// certificates: kvctl didn't write them, and no setting names them as such.
absl::StatusOr<std::vector<std::string>> FindOtherFiles(const ClusterFolder& folder,
                                                        const std::string& directory);

// Writes replacement secrets into retiring/last/ in the cluster folder. `others` lists the hosts
// that stay in the cluster. A secret is replaced only if they all have the same setting and file
// for it as the retired host; otherwise it is left to the operator.
absl::Status WriteReplacements(const ClusterFolder& folder, const std::vector<HostSecret>& secrets,
                               const std::vector<std::string>& others);
bool IsReplaced(const ClusterFolder& folder, const HostSecret& secret);

// Returns the file that stores the new plaintext of a kPassword secret. Hosts get only its hash.
inline std::string NewPasswordFile(const HostSecret& secret) {
  return "new-passwords/" + secret.file;
}

}  // namespace kv::kvctl
