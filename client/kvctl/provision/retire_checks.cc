#include "client/kvctl/provision/retire_checks.h"

#include <fmt/ranges.h>

#include <algorithm>
#include <filesystem>
#include <set>

#include "base/file.h"
#include "base/status.h"
#include "base/text.h"
#include "base/text_file.h"
#include "client/kvctl/output/output.h"
#include "client/kvctl/provision/host_secrets.h"

namespace kv::kvctl {
namespace {

// Fails if a host's folder has a subdirectory, which `kvctl init` never creates. It may hold data
// or backups, and the last step would delete a retired host's along with its old secrets.
absl::Status CheckHoldsNoData(const ClusterFolder& folder) {
  for (const std::string& host : folder.List("hosts")) {
    for (const std::string& name : folder.List("hosts/" + host)) {
      const std::string path = folder.Path(fmt::format("hosts/{}/{}", host, name));
      if (std::error_code ignored; !std::filesystem::is_directory(path, ignored)) continue;
      return FailedPrecondition(
          "{} is a directory that may hold data, but retiring a host moves and rewrites the "
          "folders in {}; move it out, and if a member runs there, run it from a copy of its "
          "folder",
          path, folder.Path("hosts"));
    }
  }
  return absl::OkStatus();
}

// Fails if `files` isn't empty. They are in `directory`, which the last step deletes.
absl::Status CheckNoneDeleted(const ClusterFolder& folder, const std::string& directory,
                              std::vector<std::string> files) {
  if (files.empty()) return absl::OkStatus();
  for (std::string& file : files) file = PrintableName(file);
  return FailedPrecondition(
      "retiring a host deletes {}, which has files that no setting uses as a secret or "
      "certificate; first move out {}",
      folder.Path(directory), fmt::join(files, ", "));
}

absl::StatusOr<std::set<std::string>> ReadKeyLines(const std::string& path) {
  ASSIGN_OR_RETURN(const std::string text, ReadWholeFile(path));
  std::set<std::string> keys;
  for (const std::string& line : Split(WithoutByteOrderMark(text), '\n')) keys.emplace(Trim(line));
  keys.erase("");
  return keys;
}

// Fails if the backup.key in one of `directories` has a key that the file `kept` lacks.
absl::Status CheckKeepsBackupKeys(const ClusterFolder& folder,
                                  const std::vector<std::string>& directories,
                                  const std::string& kept) {
  ASSIGN_OR_RETURN(const std::set<std::string> kept_keys, ReadKeyLines(folder.Path(kept)));
  for (const std::string& directory : directories) {
    const std::string file = directory + "/backup.key";
    if (!folder.Has(file)) continue;
    ASSIGN_OR_RETURN(const std::set<std::string> keys, ReadKeyLines(folder.Path(file)));
    if (std::ranges::includes(kept_keys, keys)) continue;
    return FailedPrecondition(
        "{} has a key that would be lost, although backups may need it; add it at the end of {}",
        folder.Path(file), folder.Path(kept));
  }
  return absl::OkStatus();
}

}  // namespace

absl::Status CheckRetiringLosesNothing(const ClusterFolder& folder,
                                       const std::vector<std::string>& hosts,
                                       const std::string& model) {
  RETURN_IF_ERROR(CheckHoldsNoData(folder));
  std::vector<std::string> strays = folder.List("retiring");
  std::erase_if(strays, [&folder](const std::string& name) {
    return name == "first" || name == "last" || name == "hosts" || name == "new.password" ||
           (name.starts_with("host-") && folder.Has("retiring/" + name + "/kvd.yaml"));
  });
  RETURN_IF_ERROR(CheckNoneDeleted(folder, "retiring", std::move(strays)));
  std::vector<std::string> directories;
  for (const std::string& host : hosts) {
    directories.push_back(DirectoryOfRetired(folder, host));
    ASSIGN_OR_RETURN(std::vector<std::string> files, FindOtherFiles(folder, directories.back()));
    RETURN_IF_ERROR(CheckNoneDeleted(folder, directories.back(), std::move(files)));
  }
  for (const std::string& host : folder.List("hosts")) directories.push_back("hosts/" + host);
  const std::string kept = folder.Has("retiring/hosts") ? "retiring/last" : "hosts/" + model;
  return CheckKeepsBackupKeys(folder, directories, kept + "/backup.key");
}

}  // namespace kv::kvctl
