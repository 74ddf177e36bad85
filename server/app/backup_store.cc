#include "server/app/backup_store.h"

#include <fcntl.h>
#include <poll.h>
#include <rocksdb/env.h>
#include <spawn.h>
#include <spdlog/spdlog.h>
#include <sys/auxv.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <utility>

#include "absl/strings/str_replace.h"
#include "absl/time/clock.h"
#include "base/descriptor.h"
#include "base/log_limit.h"
#include "base/same_file.h"
#include "server/app/backup_directory.h"
#include "server/ops/backup/node_backup.h"
#include "server/ops/backup/restore.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/disk_space.h"
#include "storage/disk/disk_watch.h"
#include "storage/disk/pinned_directory.h"

namespace kv {
namespace {

// The verifier is the child process that test-restores the backup. Its argv is: kVerifierName, the
// backup URL, the key file, the cluster ID, a scratch directory, the result of IdentifyFolder, and
// optionally a duration to add to the wall clock.
constexpr char kVerifierName[] = "kvd-verify";
constexpr int kVerifierArguments = 6;
// Nice 10 gives about 10% of the normal CPU share. With less, the verifier could starve.
constexpr int kVerifierNice = 10;
constexpr int kExitCorrupt = 3;
// The verifier inherits the member's open data directory as this file descriptor, so it writes
// there even if something else is mounted at that path (see PinnedDirectory).
constexpr int kVerifierDirectory = STDERR_FILENO + 1;

// Returns how many more bytes kvd can write before it reaches SpaceGuard's limit, where the used
// space equals the free space.
uint64_t SpareBytesOf(const std::string& data_dir) {
  const DiskSpace disk = MeasureDiskSpace(data_dir, std::nullopt).value_or(DiskSpace());
  return (disk.free - std::min(disk.free, disk.used)) / 2;
}

absl::StatusOr<backup::Planner> OpenPlanner(ObjectStore* store, const std::string& key_file,
                                            uint64_t cluster_id) {
  ASSIGN_OR_RETURN(const auto keys, backup::Keyring::Read(rocksdb::Env::Default(), key_file));
  ASSIGN_OR_RETURN(const auto repository, backup::Repository::Find(store, cluster_id, keys, {}));
  return backup::Planner::Open(repository);
}

// Returns the device and inode of the directory that a file:// URL names, or "" for other URLs and
// missing directories.
std::string IdentifyFolder(const std::string& url) {
  struct stat about{};
  if (!url.starts_with("file://") ||
      stat(url.substr(std::strlen("file://")).c_str(), &about) != 0) {
    return "";
  }
  return fmt::format("{}:{}", about.st_dev, about.st_ino);
}

// Fails unless a file:// URL still names the directory that the member identified as `folder`.
absl::Status CheckSameFolder(const std::string& url, std::string_view folder) {
  if (IdentifyFolder(url) == folder) return absl::OkStatus();
  return Unavailable("{} now points to a different directory", url);
}

absl::Status VerifyNewest(char** argv) {
  ASSIGN_OR_RETURN(const auto store,
                   OpenObjectStore(argv[1], ProcessEnvironment(), nullptr, {.waits = true}));
  ASSIGN_OR_RETURN(
      backup::Planner planner,
      OpenPlanner(store.get(), argv[2], ParseNumber<uint64_t>(argv[3], 16).value_or(0)));
  // Inspect excludes unusable objects from the restore. Ignore its list of them, because the member
  // reports them itself, and they may be forged objects that never belonged to the backup.
  RETURN_IF_ERROR(planner.Inspect().status());
  RETURN_IF_ERROR(CheckSameFolder(argv[1], argv[5]));
  const backup::ReplayOptions options{
      .env = rocksdb::Env::Default(), .directory = argv[4], .verify = true};
  ASSIGN_OR_RETURN(const auto replay, backup::Replay::Run(planner, options));
  // The store rejects a directory that lacks what it has read, but it would still
  // accept a copy, which must not get the record of this verification.
  RETURN_IF_ERROR(CheckSameFolder(argv[1], argv[5]));
  absl::Duration correction;
  if (argv[6] != nullptr && !absl::ParseDuration(argv[6], &correction)) {
    return InvalidArgument("{} is not a duration", argv[6]);
  }
  return replay->RecordVerification(absl::Now() + correction);
}

// Prints the result to stderr for the parent process, and returns the exit status. If the backup is
// corrupt, the first line is the URL of the corrupt object, or empty if that is unknown.
int ReportVerification(const absl::Status& status) {
  if (absl::IsDataLoss(status)) {
    fmt::print(stderr, "{}\n", backup::kCorruptObjectTag.SubjectOf(status).value_or(""));
  }
  fmt::print(stderr, "{}", Message(status));
  if (status.ok()) return 0;
  return absl::IsDataLoss(status) ? kExitCorrupt : 1;
}

// Runs kvd as a child with the argv `words`, and with stderr sent to `errors`. The child inherits
// `directory` as kVerifierDirectory. Returns its pid.
absl::StatusOr<pid_t> SpawnSelf(std::vector<std::string> words, Descriptor errors,
                                const Descriptor& directory) {
  // The release tarball starts kvd by running its bundled dynamic loader (packaging/run), which
  // makes AT_BASE 0. /proc/self/exe is then that loader, so pass it the path of kvd.
  if (getauxval(AT_BASE) == 0) {
    // NOLINTNEXTLINE(performance-no-int-to-ptr): getauxval returns addresses as numbers.
    const auto* program = reinterpret_cast<const char*>(getauxval(AT_EXECFN));
    words.insert(words.begin() + 1, {"--argv0", words.front(), program});
  }
  std::vector<char*> argv;
  for (std::string& word : words) argv.push_back(word.data());
  argv.push_back(nullptr);
  posix_spawn_file_actions_t files;
  posix_spawn_file_actions_init(&files);
  posix_spawn_file_actions_adddup2(&files, errors.get(), STDERR_FILENO);
  posix_spawn_file_actions_adddup2(&files, directory.get(), kVerifierDirectory);
  posix_spawn_file_actions_addclosefrom_np(&files, kVerifierDirectory + 1);
  pid_t child = 0;
  const int error = posix_spawn(&child, "/proc/self/exe", &files, nullptr, argv.data(), environ);
  posix_spawn_file_actions_destroy(&files);
  if (error != 0) return absl::ErrnoToStatus(error, "cannot start the verification process");
  return child;
}

// Runs the verifier with the scratch directory `directory`, and waits for its result. Kills it as
// soon as `wanted` returns false.
absl::Status VerifyInChild(const BackupConfig& config, ObjectStore* store, uint64_t cluster_id,
                           const std::string& directory, absl::Duration clock_correction,
                           const std::function<bool()>& wanted) {
  constexpr int kPollMilliseconds = 200;
  // This listing only checks that the backup directory hasn't been replaced. The child must not
  // write to a directory that the member's own store would reject.
  const std::string folder = IdentifyFolder(config.url);
  if (!folder.empty()) {
    RETURN_IF_ERROR(store->List("", "", [](std::string_view, uint64_t) { return false; }));
  }
  const std::optional<PinnedPath> pinned = ThePinnedDirectory()->ResolveForWrite(directory);
  if (!pinned || pinned->directory == nullptr) {
    return Unavailable("cannot create {}: its parent or /proc is missing", directory);
  }
  // The path of `directory` as the child sees it, through the descriptor that it inherits.
  const std::string inherited =
      DescriptorPath(kVerifierDirectory) +
      pinned->path.substr(DescriptorPath(pinned->directory->get()).size());
  std::array<int, 2> ends{};
  if (pipe2(ends.data(), O_CLOEXEC) != 0) return absl::ErrnoToStatus(errno, "cannot open a pipe");
  const Descriptor errors(ends[0]);
  ASSIGN_OR_RETURN(const pid_t child, SpawnSelf({kVerifierName, config.url, config.key_file,
                                                 fmt::format("{:x}", cluster_id), inherited, folder,
                                                 absl::FormatDuration(clock_correction)},
                                                Descriptor(ends[1]), *pinned->directory));
  std::string text;
  bool ended = false;
  while (!ended && wanted()) {
    pollfd readable{errors.get(), POLLIN, 0};
    if (poll(&readable, 1, kPollMilliseconds) <= 0) continue;
    std::array<char, 2048> part{};
    const ssize_t bytes = read(errors.get(), part.data(), part.size());
    ended = bytes <= 0;
    if (!ended && text.size() < part.size()) text.append(part.data(), static_cast<size_t>(bytes));
  }
  if (!ended) kill(child, SIGKILL);
  int wait_status = 0;
  if (waitpid(child, &wait_status, 0) != child) {
    return absl::ErrnoToStatus(errno, "cannot wait for the verification process");
  }
  if (!ended) return absl::CancelledError("verification took too long or used too much disk space");
  if (wait_status == 0) return absl::OkStatus();
  absl::StrReplaceAll({{inherited, directory}}, &text);
  if (WIFSIGNALED(wait_status)) {
    return InternalError("the verification process was killed by signal {}; {}",
                         WTERMSIG(wait_status),
                         text.empty() ? "check the memory limit" : Trim(text));
  }
  if (WEXITSTATUS(wait_status) != kExitCorrupt) return absl::UnknownError(text);
  const size_t url_end = text.find('\n');
  return backup::kCorruptObjectTag.AddTo(absl::DataLossError(text.substr(url_end + 1)),
                                         text.substr(0, url_end));
}

}  // namespace

void BackupStore::AddTo(NodeConfig& node) {
  backup::Options options = config_.backup.options;
  if (node.restore.from.empty() || IsObjectStoreUrl(node.restore.from)) {
    options.restore = std::bind_front(&BackupStore::Restore, this);
  }
  // Snapshot files are timestamped, so the clock is needed even if continuous backup is off.
  options.now = absl::Now;
  if (!config_.backup.url.empty()) {
    // value() cannot fail, because LoadConfig has checked the URL.
    store_ = OpenObjectStore(config_.backup.url, ProcessEnvironment(), &cancelled_).value();
    options.store = store_.get();
    std::error_code ignored;  // Without a key file, absolute() fails and returns "", as intended.
    options.key_file = std::filesystem::absolute(config_.backup.key_file, ignored);
    options.read_keys =
        std::bind_front(backup::Keyring::Read, rocksdb::Env::Default(), config_.backup.key_file);
    options.spare_bytes = std::bind_front(SpareBytesOf, config_.data_dir);
    options.verify = std::bind_front(VerifyInChild, config_.backup, store_.get());
    if (config_.backup.url.starts_with("file://")) {
      const auto directory =
          std::make_shared<BackupDirectory>(WatchedDisk(), store_->UrlOf(""), config_.data_dir,
                                            /*may_create=*/!config_.discovery.statefulset.empty());
      options.check_mounted = std::bind_front(&BackupDirectory::CheckMounted, directory);
      options.on_backup_seen = std::bind_front(&BackupDirectory::Remember, directory);
    }
  }
  backup::AddToNode(std::move(options), node);
}

absl::Status BackupStore::CheckKeys() const {
  return backup::Keyring::Read(rocksdb::Env::Default(), config_.backup.key_file).status();
}

absl::StatusOr<SnapshotInfo> BackupStore::Restore(rocksdb::Env* env, RestoreOptions restore) const {
  const bool uses_backup_url = config_.node.restore.from.empty();
  const std::string& url = uses_backup_url ? config_.backup.url : config_.node.restore.from;
  const uint64_t id = uses_backup_url ? restore.cluster_id : config_.backup.restore_cluster_id;
  const OutagePolicy outages{
      .waits = true, .warn = [](std::string_view text) { spdlog::warn("restoring: {}", text); }};
  ASSIGN_OR_RETURN(const auto store,
                   OpenObjectStore(url, ProcessEnvironment(), &cancelled_, outages));
  ASSIGN_OR_RETURN(backup::Planner planner, OpenPlanner(store.get(), config_.backup.key_file, id));
  // Start the revisions above those of every cluster in the store. An unreadable cluster is an
  // error, or only a warning if the operator has chosen a --restore-bump-revision.
  if (const absl::Status read = backup::BeginAboveClusters(*store, restore); !read.ok()) {
    if (restore.bump == kRevisionBump) {
      return MakeStatus(read.code(),
                        "{}. To restore anyway, set --restore-bump-revision above that cluster's "
                        "highest revision",
                        Message(read));
    }
    spdlog::warn("{}", Message(read));
  }
  backup::ReplayOptions options{.env = env, .target = config_.backup.restore_target};
  options.on_plan = [&planner](const backup::Plan& plan) {
    spdlog::info("restoring {}", backup::DescribePlan(planner.repository(), plan));
  };
  options.progress = [limit = LogLimit()](std::string_view step, uint64_t done,
                                          uint64_t total) mutable {
    if (limit.Allow(absl::Now() - absl::UnixEpoch())) {
      spdlog::info("restoring: {}: {}%", step, 100 * done / std::max<uint64_t>(total, 1));
    }
    return absl::OkStatus();
  };
  return AddRestore(env, backup::ReadRepository(planner, options), config_.data_dir, restore);
}

std::optional<int> RunIfVerification(int argc, char** argv) {
  if (argc < kVerifierArguments || std::strcmp(argv[0], kVerifierName) != 0) return std::nullopt;
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  // PDEATHSIG doesn't fire if the member has already died. In that case nobody reads the stderr
  // pipe, which poll reports as an error.
  if (pollfd errors{STDERR_FILENO, 0, 0}; poll(&errors, 1, 0) > 0) return 1;
  prctl(PR_SET_NAME, kVerifierName);
  // Protect the member: lower the verifier's priority, and make it the OOM killer's first victim.
  setpriority(PRIO_PROCESS, 0, kVerifierNice);
  std::ofstream("/proc/self/oom_score_adj") << 1000;
  TheDiskErrorHook() = [](const absl::Status& error) { std::_Exit(ReportVerification(error)); };
  return ReportVerification(VerifyNewest(argv));
}

}  // namespace kv
