#include "server/member/repair/recheck.h"

#include <algorithm>
#include <string_view>
#include <vector>

#include "base/entry.h"
#include "base/status.h"
#include "base/text.h"
#include "storage/disk/checked_file.h"
#include "storage/disk/files.h"

namespace kv::repair {
namespace {

// The probe file is named like an SST file, so that any filter between kvd and the disk treats it
// like one. RocksDB ignores it, because the name has no number.
constexpr char kProbeFile[] = "probe.sst";
constexpr size_t kProbeBytes = 4096;

absl::Status WriteAndReadBack(rocksdb::Env* env, const std::string& directory) {
  const std::string content(kProbeBytes, 'p');
  ASSIGN_OR_RETURN(OutputFile file, OutputFile::Create(env, directory + "/" + kProbeFile));
  RETURN_IF_ERROR(file.Append(content));
  RETURN_IF_ERROR(file.Finish());
  // Evict the file so that the read reaches the disk even if direct I/O is unsupported.
  DropFromPageCache(env, directory);
  const ExpectedFile written{.name = kProbeFile, .bytes = kProbeBytes, .crc32c = Crc32c(content)};
  return CheckedFile(env, directory, written, ReadFrom::kDisk).ReadAll().status();
}

// Matches state-NNNNNN, but not names like state-000001.tgz, which an operator may have left beside
// the real state.
bool IsStateDirectory(std::string_view name) {
  constexpr std::string_view kPrefix = "state-";
  constexpr size_t kDigitsMin = 6;
  return name.starts_with(kPrefix) && name.size() >= kPrefix.size() + kDigitsMin &&
         ParseNumber<uint64_t>(name.substr(kPrefix.size())).has_value();
}

// Writes and reads back a test file in each directory that holds the member's data, because they
// may be on different devices. Fails without writing if member/ is gone, for example because the
// volume was detached.
absl::Status ProbeDisk(rocksdb::Env* env, const std::string& data_dir) {
  const std::string member = data_dir + "/member";
  ASSIGN_OR_RETURN(const std::vector<std::string> names, ListDirectory(env, member));
  std::vector<std::string> directories = {data_dir};
  for (const std::string& name : names) {
    if (name == "log" || IsStateDirectory(name))
      directories.push_back(fmt::format("{}/{}", member, name));
  }
  for (const std::string& directory : directories) {
    const absl::Status status = WriteAndReadBack(env, directory);
    RemoveFile(env, directory + "/" + kProbeFile).IgnoreError();
    RETURN_IF_ERROR(status);
  }
  return absl::OkStatus();
}

}  // namespace

absl::Duration TimeToConfirm(const DiskErrorReport& finding) {
  return absl::Seconds(finding.transient() ? 30 : 1);
}

void Recheck::Schedule(Loop::Task read) {
  const absl::Duration pause = std::clamp(10 * read_took_, absl::Seconds(1), absl::Seconds(20));
  loop_.PostAfter(pause, [this, round = ++round_, read = std::move(read)]() mutable {
    if (round != round_) return;
    read_begun_ = runtime_.Uptime();
    if (!measured_.finding.empty()) {
      for (const char* part : {"", "/member", "/member/log"})
        DropFromPageCache(env_, data_dir_ + part);
    }
    std::move(read)();
  });
}

absl::Duration Recheck::Record(const DiskErrorReport& finding) {
  const absl::Duration now = runtime_.Uptime();
  const bool was_scheduled = read_begun_.has_value();
  const absl::Duration begun = read_begun_.value_or(now);
  read_begun_.reset();
  read_took_ = now - begun;
  const DiskErrorReport& previous = measured_.finding;
  // Start a new measurement unless this is the same kind of error as last time.
  if (finding.empty() || previous.empty() || finding.transient() != previous.transient())
    measured_ = {.finding = finding, .found_at = now};
  if (finding.empty()) return absl::ZeroDuration();
  if (!finding.transient()) {
    measured_.failing_since = measured_.found_at;
  } else if (was_scheduled && !measured_.confirmed) {
    // Only scheduled reads probe, because during the first read the directory may not be locked
    // yet.
    Probe();
  }
  // Measure up to the start of this read. The result is zero if `failing_since` is unset or later.
  const absl::Duration failing_for =
      begun - std::min(begun, measured_.failing_since.value_or(begun));
  measured_.confirmed = failing_for >= TimeToConfirm(finding);
  return failing_for;
}

void Recheck::Restart(const DiskErrorReport& finding) {
  Cancel();
  read_begun_.reset();
  measured_ = {};
  Record(finding);
}

// Tests whether the rest of the disk works. This runs after each failed read, and the read counts
// against the file only if the probes before and after it both succeed. That way, an outage that
// ends between a read and its probe is not mistaken for corruption.
void Recheck::Probe() {
  const absl::Status status = ProbeDisk(env_, data_dir_);
  const absl::Duration now = runtime_.Uptime();
  if (status.ok()) {
    measured_.outage.clear();
    if (!measured_.failing_since) measured_.failing_since = now;
    return;
  }
  measured_.failing_since.reset();
  if (measured_.outage.empty() && now - measured_.found_at >= TimeToConfirm(measured_.finding))
    measured_.outage = Message(status);
}

}  // namespace kv::repair
