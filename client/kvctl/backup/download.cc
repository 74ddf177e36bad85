#include "client/kvctl/backup/download.h"

#include "base/status.h"
#include "client/kvctl/files/owner_env.h"
#include "client/kvctl/remote/session.h"
#include "storage/disk/disk_error.h"

namespace kv::kvctl {
namespace {

// Like SnapshotFileWriter, but writes the snapshot to standard output.
class SnapshotOutput {
 public:
  absl::Status Append(std::string_view bytes) {
    checker_.Append(bytes);
    Print(bytes);
    return FlushOutput();
  }
  absl::Status Finish() { return checker_.Finish(); }

 private:
  SnapshotFileChecker checker_;
};

absl::StatusOr<std::string> DownloadInto(auto file, client::RpcClient& client,
                                         absl::Duration timeout, const OnProgress& progress) {
  std::string version;
  uint64_t done = 0;
  const auto take = [&](const pb::SnapshotResponse& response) {
    if (version.empty()) version = response.version();
    done += response.blob().size();
    RETURN_IF_ERROR(progress("downloading", done, done + response.remaining_bytes()));
    return file.Append(response.blob());
  };
  const auto answer = client.StreamAndWait(client::kSnapshot, {}, {.timeout = timeout}, take);
  if (IsDiskError(answer.status)) return answer.status;
  if (!answer.ok()) return Annotate(answer.status, "{}", ErrorText(answer));
  RETURN_IF_ERROR(file.Finish());
  return version;
}

}  // namespace

absl::StatusOr<std::string> DownloadSnapshot(client::RpcClient& client, const std::string& path,
                                             absl::Duration timeout, const OnProgress& progress) {
  if (path == "-") return DownloadInto(SnapshotOutput(), client, timeout, progress);
  ASSIGN_OR_RETURN(SnapshotFileWriter file, SnapshotFileWriter::Create(OwnerEnv(), path));
  return DownloadInto(std::move(file), client, timeout, progress);
}

}  // namespace kv::kvctl
