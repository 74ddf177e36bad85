// The command `kvctl debug bundle`, which collects diagnostics for a bug report. It calls only RPCs
// whose responses contain no keys, values or secrets.
#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>
#include <zlib.h>

#include <cerrno>
#include <cstring>
#include <map>
#include <nlohmann/json.hpp>

#include "absl/strings/ascii.h"
#include "base/owned_path.h"
#include "base/version.h"
#include "client/cpp/admin_methods.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/survey.h"

namespace kv::kvctl {
namespace {

struct Bundle {
  // Maps paths to contents. Paths must be shorter than 80 bytes to fit in a tar header.
  std::map<std::string, std::string> files;
  std::vector<std::string> missing;    // What could not be collected, and why.
  std::vector<std::string> not_asked;  // The members that are not among the endpoints.
};

// Returns the files as an archive in the ustar format of POSIX, inside the folder kvd-bundle.
std::string TarOf(const Bundle& bundle, absl::Time now) {
  constexpr size_t kBlock = 512;
  constexpr size_t kChecksumOffset = 148;
  std::string tar;
  for (const auto& [path, content] : bundle.files) {
    // The header starts with a 100-byte name, and has the "ustar" magic at offset 257.
    std::string header = "kvd-bundle/" + path;
    header.resize(100);
    // The name is followed by the mode, uid, gid, size, mtime, checksum (spaces for now) and file
    // type (0 for a regular file).
    header += fmt::format("0000644 0000000 0000000 {:011o} {:011o} {:8}0", content.size(),
                          absl::ToUnixSeconds(now), "");
    header.resize(257);
    header += fmt::format("ustar{}00", '\0');
    header.resize(kBlock);
    unsigned sum = 0;
    for (const char byte : header) sum += static_cast<unsigned char>(byte);
    fmt::format_to(&header[kChecksumOffset], "{:07o}", sum);
    const size_t padding = -content.size() % kBlock;  // Up to the next multiple of kBlock.
    tar.append(header).append(content).append(padding, '\0');
  }
  return tar.append(2 * kBlock, '\0');
}

// Compresses `content` into the descriptor, and closes it. Returns errno or 0.
int WriteGzip(int descriptor, const std::string& content) {
  gzFile file = gzdopen(descriptor, "wb");
  const bool written = gzfwrite(content.data(), content.size(), 1, file) == 1;
  if (gzclose(file) == Z_OK && written) return 0;
  return errno != 0 ? errno : EIO;
}

// Creates a gzip file and returns 0, or errno on failure. It never overwrites an existing file, and
// deletes its partial output after an error.
int WriteNewGzip(const OwnedPath& path, const std::string& content) {
  const int descriptor = path.Call(
      [](const char* name) { return open(name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600); });
  if (descriptor < 0) return errno;
  const int error = WriteGzip(descriptor, content);
  if (error != 0) path.Call(unlink);
  return error;
}

nlohmann::json AsJson(const google::protobuf::Message& message) {
  return nlohmann::json::parse(JsonLineOf(message));
}

void AddToBundle(const Session& session, const MemberSurvey& line, size_t number, Bundle& bundle) {
  std::string name = line.name.empty() ? line.endpoint : line.name;
  if (name.empty()) name = fmt::format("member {:x}", line.id);
  const auto note_missing = [&](std::string_view what, std::string_view why) {
    bundle.missing.push_back(fmt::format("{} of {}: {}", what, name, why));
  };
  // A member outside --endpoints is known only from the status that another member relayed.
  if (line.status && line.endpoint.empty()) return bundle.not_asked.push_back(name);
  if (!line.connection) return note_missing("all files", line.error);
  // The name comes from the server, so make it unique and keep it from escaping the folder.
  std::string folder = fmt::format("{}-{}", number, name.substr(0, 48));
  for (char& c : folder) c = absl::ascii_isalnum(static_cast<uint8_t>(c)) ? c : '-';
  const client::CallOptions call{.timeout = session.call_options().timeout};
  const auto process = line.connection->CallAndWait(client::kNodeStatus, {}, call);
  if (!process.ok()) return note_missing("all files", ErrorText(process));
  bundle.files[folder + "/process.json"] = AsJson(process.response).dump(2) + "\n";
  const auto info = line.connection->CallAndWait(client::kDebugInfo, {}, call);
  if (!info.ok()) {
    return note_missing("the settings and metrics",
                        absl::IsPermissionDenied(info.status)
                            ? "permission denied; log in as a user with the root role"
                            : ErrorText(info));
  }
  bundle.files[folder + "/settings.json"] =
      AsJson(info.response).value("settings", nlohmann::json::object()).dump(2) + "\n";
  bundle.files[folder + "/metrics.txt"] = info.response.metrics();
}

Outcome WriteBundle(const Arguments& arguments) {
  const absl::Time now = absl::Now();
  const std::string time = absl::FormatTime("%Y%m%dT%H%M%SZ", now, absl::UTCTimeZone());
  const std::string path =
      arguments.rest.empty() ? fmt::format("kvd-bundle-{}.tar.gz", time) : arguments.rest[0];
  const bool to_stdout = path == "-";
  if (to_stdout && isatty(STDOUT_FILENO) != 0) {
    return InvalidArgument("standard output is a terminal; redirect it to a file or a pipe");
  }
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  ASSIGN_OR_RETURN(const ClusterSurvey cluster, SurveyCluster(session));
  Bundle bundle;
  if (const auto& status = cluster.diagnosis; status.ok()) {
    bundle.files["status.json"] = AsJson(*status).dump(2) + "\n";
    bundle.files["events.txt"] = EventLines(*status);
  } else {
    bundle.missing.push_back("the status and events: " + Text(status.status()));
  }
  if (cluster.voters == 0) {
    bundle.missing.emplace_back("members outside --endpoints: no endpoint sent the member list");
  }
  for (size_t i = 0; i < cluster.members.size(); ++i) {
    AddToBundle(session, cluster.members[i], i + 1, bundle);
  }
  // Choose the exit code now, because members outside --endpoints don't make the bundle partial.
  const Exit code = bundle.missing.empty() ? kOk : kPartial;
  if (!bundle.not_asked.empty()) {
    bundle.missing.push_back(
        fmt::format("the settings and metrics of {}: members that are not in --endpoints report "
                    "only their status",
                    fmt::join(bundle.not_asked, ", ")));
  }
  std::string& about = bundle.files["about.txt"];
  about = fmt::format("Written by kvctl {} ({}) at {}.\n", api::kKvdVersion, api::kCommit, time);
  for (const std::string& part : bundle.missing) about += fmt::format("Missing: {}\n", part);
  const std::string tar = TarOf(bundle, now);
  const std::string target = to_stdout ? "the bundle to standard output" : path;
  const int error =
      to_stdout ? WriteGzip(dup(STDOUT_FILENO), tar) : WriteNewGzip(OwnedPath(path), tar);
  if (error != 0) {
    return Fail(kInputOutput, fmt::format("cannot write {}: {}; choose another file", target,
                                          std::strerror(error)));
  }
  for (const std::string& part : bundle.missing) Warn("the bundle is missing " + part);
  const std::string done =
      fmt::format("Wrote {}. It contains the members' names, addresses and file paths.\n", target);
  if (to_stdout) {
    fmt::print(stderr, "{}", done);
  } else {
    PrintResult(arguments, done, {{"file", path}});
  }
  return code;
}

}  // namespace

Command DebugCommand() {
  const Command bundle{
      .name = "bundle",
      .summary = "Create a diagnostics archive for a bug report",
      .arguments = "[file]",
      .text =
          "Collects the status and events of all members, and the metrics and settings of\n"
          "each endpoint. The archive contains no keys, values or secrets. Requires the\n"
          "root role. The default file name is kvd-bundle-TIME.tar.gz; use - for standard\n"
          "output.\n\n"
          "Exit codes: 6 if the file already exists; 7 if the archive is incomplete because\n"
          "a member is down or rejected a request.\n\n"
          "Examples:\n"
          "  kvctl debug bundle\n"
          "  kvctl debug bundle report.tar.gz\n"
          "  kubectl -n kvd exec kvd-0 -- kvctl debug bundle - > report.tar.gz",
      .run = WithUsageCheck(WriteBundle)};
  return {.name = "debug", .summary = "Collect diagnostics for a bug report", .children = {bundle}};
}

}  // namespace kv::kvctl
