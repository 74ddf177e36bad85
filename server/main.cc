// The main function of kvd: loads the configuration, runs a Server and handles signals.
//
// Exit status: 0 after SIGTERM or SIGINT, or if the member was removed from its cluster; 1 if it
// cannot start or continue; 2 if the settings are wrong, if kvd cannot use the data on the disk, or
// if root starts kvd on another user's data. Status 2 guarantees that no data was changed.
#include <fcntl.h>
#include <fmt/format.h>
#include <netdb.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <spdlog/spdlog.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <climits>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "base/descriptor.h"
#include "base/log_limit.h"
#include "base/new_password.h"
#include "base/owned_path.h"
#include "base/quoting.h"
#include "base/runtime/signal_stack.h"
#include "base/socket_address.h"
#include "base/standard_files.h"
#include "base/status.h"
#include "base/text.h"
#include "base/user_name.h"
#include "server/api/auth/users_file.h"
#include "server/app/config/config.h"
#include "server/app/crash_report.h"
#include "server/app/directory_watch.h"
#include "server/app/process_log.h"
#include "server/app/restart.h"
#include "server/app/server.h"
#include "server/member/refusal.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/disk_watch.h"
#include "storage/etcd/directory.h"

// jemalloc options. The background thread returns unused memory even while kvd is idle. There is
// only one arena, because work moves between pool threads, and memory that is free in one arena is
// unavailable to the others.
extern "C" const char* malloc_conf;
const char* malloc_conf = "background_thread:true,narenas:1";

namespace {

constexpr size_t kFileBytesMax = size_t{1} << 20;
constexpr int kPipeTimeoutMs = 10'000;

// Returns errno as a disk error.
absl::Status LastError(absl::StatusCode code) {
  const int error = errno;
  return kv::DiskError({code, std::strerror(error)}, kv::TypeOfErrno(error));
}

// Reads configuration files. Unlike ReadWholeFile, it doesn't hang on a named pipe that has no
// writer. It also caches what it reads, because a pipe such as `<(command)` cannot be read again on
// reload, and because a periodic reload rereads only one of the files.
class SettingsFiles {
 public:
  absl::StatusOr<std::string> Read(const std::string& path) {
    // Without O_NONBLOCK, opening a named pipe waits for its writer.
    const kv::Descriptor file(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY));
    if (file.get() < 0) return LastError(absl::StatusCode::kNotFound);
    struct stat info{};
    fstat(file.get(), &info);
    const bool regular = S_ISREG(info.st_mode);
    absl::StatusOr<std::string> text =
        regular || !pipes_.contains(path) ? ReadAll(file.get(), regular) : LastRead(path);
    if (text.ok()) contents_[path] = *text;
    if (text.ok() && !regular) pipes_.insert(path);
    return text;
  }

  // Returns what the last successful Read of `path` returned, without accessing the file.
  absl::StatusOr<std::string> LastRead(const std::string& path) const { return contents_.at(path); }

  bool Exists(const std::string& path) {
    const bool exists = access(path.c_str(), F_OK) == 0;
    const absl::Status error =
        exists ? absl::OkStatus() : LastError(absl::StatusCode::kUnavailable);
    if (kv::IsTransientDiskError(error)) {
      error_ = kv::Annotate(error, "cannot access {}: {}", path, kv::Message(error));
    }
    existed_.try_emplace(path, exists);
    return exists;
  }
  // Returns an error if a transient disk error may have made Exists miss a file. kvd must not start
  // in that case, because it could overlook its data and use an empty directory instead.
  const absl::Status& error() const { return error_; }
  // Whether no path passed to Exists has appeared or disappeared since it was first checked.
  bool ExistenceUnchanged() const {
    return std::ranges::all_of(existed_, [](const auto& entry) {
      return (access(entry.first.c_str(), F_OK) == 0) == entry.second;
    });
  }

  // From now on, Read does not wait for the writer of a pipe.
  void StopWaiting() { pipe_timeout_ms_ = 0; }

 private:
  absl::StatusOr<std::string> ReadAll(int file, bool regular) const {
    std::string text;
    std::array<char, 4096> part{};
    while (text.size() <= kFileBytesMax) {
      pollfd readable{file, POLLIN, 0};
      if (!regular && poll(&readable, 1, pipe_timeout_ms_) == 0) {
        return absl::InvalidArgumentError("the pipe has no writer");
      }
      const ssize_t bytes = read(file, part.data(), part.size());
      if (bytes < 0) return LastError(absl::StatusCode::kInvalidArgument);
      if (bytes == 0) return text;
      text.append(part.data(), static_cast<size_t>(bytes));
    }
    return absl::InvalidArgumentError(fmt::format("file is larger than {} bytes", kFileBytesMax));
  }

  std::map<std::string, std::string> contents_;  // By path.
  std::set<std::string> pipes_;
  std::map<std::string, bool> existed_;  // The first result of Exists for each path.
  absl::Status error_;
  int pipe_timeout_ms_ = kPipeTimeoutMs;
};

std::vector<std::string> Resolve(const std::string& host) {
  addrinfo* found = nullptr;
  if (getaddrinfo(host.c_str(), nullptr, nullptr, &found) != 0) return {};
  std::vector<std::string> addresses;
  for (const addrinfo* address = found; address != nullptr; address = address->ai_next) {
    std::array<char, NI_MAXHOST> text{};
    getnameinfo(address->ai_addr, address->ai_addrlen, text.data(), text.size(), nullptr, 0,
                NI_NUMERICHOST);
    addresses.emplace_back(text.data());
  }
  freeaddrinfo(found);
  return addresses;
}

kv::ConfigSources Sources(int argc, char** argv, SettingsFiles* files) {
  kv::ConfigSources sources;
  sources.arguments.assign(argv + 1, argv + argc);
  sources.environment = kv::ProcessEnvironment();
  sources.read_file = [files](const std::string& path) { return files->Read(path); };
  sources.exists = [files](const std::string& path) { return files->Exists(path); };
  sources.resolve = Resolve;
  sources.is_own_address = kv::IsOwnAddress;
  sources.source_address = kv::SourceAddressFor;
  sources.program = std::filesystem::path(argv[0]).filename();
  cpu_set_t allowed;
  const bool has_affinity = sched_getaffinity(0, sizeof allowed, &allowed) == 0;
  sources.processors = has_affinity ? static_cast<uint64_t>(CPU_COUNT(&allowed))
                                    : std::max(1U, std::thread::hardware_concurrency());
  sources.memory_bytes = static_cast<uint64_t>(sysconf(_SC_PHYS_PAGES) * sysconf(_SC_PAGE_SIZE));
  std::array<char, HOST_NAME_MAX + 1> host_name{};
  if (gethostname(host_name.data(), host_name.size() - 1) == 0) {
    sources.host_name = host_name.data();
  }
  return sources;
}

// Loads the settings and completes them with what the data directory holds. Changes no file.
absl::StatusOr<kv::CommandLine> Configure(const kv::ConfigSources& sources) {
  ASSIGN_OR_RETURN(kv::CommandLine line, kv::LoadConfig(sources));
  if (line.print) return line;
  const std::string& data_dir = line.config.data_dir;
  kv::StoredMembers stored{
      .has_member = sources.exists(data_dir + "/member"),
      .restored = sources.read_file(fmt::format("{}/{}", data_dir, kv::kInitialClusterFile))};
  if (const kv::Config& config = line.config; !config.etcd_dir.empty()) {
    stored.pending =
        kv::ReadPendingMembers(kv::WatchedDisk(), config.etcd_dir, config.etcd_wal_dir);
  }
  RETURN_IF_ERROR(kv::CompleteConfig(sources, stored, line.config));
  return line;
}

// Blocks SIGTERM, SIGINT and SIGHUP, and returns a signalfd from which the main thread reads them.
// Threads that start later inherit the mask.
int OpenSignals() {
  signal(SIGPIPE, SIG_IGN);
  signal(SIGXFSZ, SIG_IGN);  // A write beyond `ulimit -f` then fails with an error.
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, SIGTERM);
  sigaddset(&set, SIGINT);
  sigaddset(&set, SIGHUP);
  pthread_sigmask(SIG_BLOCK, &set, nullptr);
  return signalfd(-1, &set, SFD_CLOEXEC);
}

// Reads a pending signal. kvd sometimes restarts by re-executing itself, which would lose a stop
// signal that was already read, so such restarts are disabled before one is read.
uint32_t TakeSignal(int signals, int exit_status) {
  sigset_t pending;
  sigpending(&pending);
  // If SIGHUP is pending, the read returns it, because it has the lowest number. Otherwise the read
  // returns SIGINT or SIGTERM.
  if (sigismember(&pending, SIGHUP) == 0) kv::ExitInsteadOfRestarting(exit_status);
  signalfd_siginfo info{};
  (void)!read(signals, &info, sizeof info);
  return info.ssi_signo;
}

// Events from other threads for the main thread, as bits of an eventfd.
constexpr uint64_t kFailed = 1;   // The server cannot start.
constexpr uint64_t kStopped = 2;  // Server::Stop has finished.
constexpr uint64_t kRemoved = 4;  // The member was removed from its cluster.
constexpr uint64_t kRefused = 8;  // The server refuses to start (server/member/refusal.h).

constexpr int kReloadIntervalMs = 10'000;

// Signals within this interval count as one signal, because timeout(1), for example, signals its
// child and then the whole process group.
constexpr std::chrono::seconds kSignalDebounce{1};

// Reloads the configuration of a running server. An invalid configuration changes nothing. Its
// error is logged unless it equals `last_error`, the error of the previous reload.
void Reload(const kv::ConfigSources& sources, kv::Server& server, std::string& last_error) {
  const absl::StatusOr<kv::Config> config = kv::ReloadConfig(sources);
  const std::string_view error = kv::Message(config.status());
  if (config.ok()) {
    server.Reload(*config);
  } else if (error != last_error) {
    spdlog::warn("configuration not reloaded: {}", error);
  }
  last_error = error;
}

int ReportConfigError(const absl::Status& status) {
  std::fprintf(stderr, "kvd: %s\n", std::string(kv::Message(status)).c_str());
  // An init system should retry after EIO, or while the network is coming up.
  return kv::IsTransientDiskError(status) || absl::IsUnavailable(status) ? 1 : 2;
}

// A flawed password is no error, because it keeps working if it is already in use.
void WarnOfFlaw(std::string_view user, const kv::auth::PasswordFile& password) {
  const char* const flaw = kv::FlawOfNewPassword(password.text);
  if (flaw == nullptr) return;
  fmt::print(stderr, "warning: the password of user {} {}, so it works only if it is already set\n",
             kv::QuoteForLog(user), flaw);
}

// Reads the files that a member reads only once it runs. Fails if the users file is invalid.
absl::Status CheckUserFiles(const kv::auth::Settings& settings) {
  if (!settings.root_password_file.empty()) {
    const auto root = kv::auth::ReadPasswordFile(settings.root_password_file, settings.bcrypt_cost);
    if (root.ok()) {
      WarnOfFlaw("root", *root);
    } else if (!absl::IsNotFound(root.status())) {  // With --auth-secret-name, kvd creates it.
      fmt::print(stderr, "warning: --auth-root-password-file: {}\n", kv::Message(root.status()));
    }
  }
  if (settings.users_file.empty()) return absl::OkStatus();
  const absl::StatusOr<kv::auth::UsersFile> users = kv::auth::ReadUsersFile(settings, {});
  if (absl::IsNotFound(users.status())) return absl::OkStatus();
  if (!users.ok()) {
    return kv::InvalidArgument("kvd would ignore --auth-users-file={}: {}", settings.users_file,
                               kv::Message(users.status()));
  }
  if (!users->password_error.ok()) {
    fmt::print(stderr, "warning: --auth-users-file: {}\n", kv::Message(users->password_error));
  }
  for (const auto& [user, password] : users->passwords) WarnOfFlaw(user, password);
  return absl::OkStatus();
}

// Prints the startup plan. Returns 0 if kvd would start, 1 if it would wait, and otherwise the exit
// status with which it would fail. An invalid users file counts as a wrong setting.
int DryRun(kv::Config config) {
  for (const std::string& warning : config.warnings) fmt::print(stderr, "warning: {}\n", warning);
  if (const absl::Status users = CheckUserFiles(config.services.auth); !users.ok()) {
    return ReportConfigError(users);
  }
  // Don't inspect a running member: its files change while they are read, and would look corrupt.
  const kv::Descriptor lock(open(config.node.storage.Path("LOCK").c_str(), O_RDONLY | O_CLOEXEC));
  if (lock.get() >= 0 && lockf(lock.get(), F_TEST, 0) != 0 && errno == EACCES) {
    fmt::print("wait: another process is using {}\n", config.data_dir);
    return 1;
  }
  if (const absl::Status usable = kv::DirectoryWatch(config).CheckNotAbandoned(); !usable.ok()) {
    fmt::print("refuse: {}\n", kv::Message(usable));
    return kv::ExitStatusOf(usable);
  }
  config.node.member.now = absl::Now;
  const kv::DiskFacts facts =
      kv::Inspect(kv::WatchedDisk(), config.node.member, config.node.storage, config.node.force);
  // A real start retries for a while before it believes a disk error. Predict the outcome by
  // treating a transient error as brand new, and any other error as having lasted forever.
  const bool is_transient = kv::IsTransientDiskError(facts.voting_error());
  const kv::StartPlan plan = DecideStart(
      facts, config.node, is_transient ? absl::ZeroDuration() : absl::InfiniteDuration());
  fmt::print("{}: {}\n", ToString(plan.step), plan.reason);
  for (const absl::Status& error : {facts.identity_error, facts.log_error, facts.state_error}) {
    if (kv::IsCorruption(error)) fmt::print("finding: {}\n", kv::Message(error));
  }
  return plan.acts() ? 0 : plan.exit_status;
}

// Protects against running kvd as root on another user's data. Fails if root would follow that
// user's symlink, or create files that the user cannot open. If the identity file exists and
// belongs to root, the check always passes.
absl::Status CheckRootMayUseData(const kv::Config& config) {
  const std::string& data_dir = config.etcd_dir.empty() ? config.data_dir : config.etcd_dir;
  struct stat info{};
  const std::string identity = config.data_dir + "/identity";
  const bool has_identity = lstat(identity.c_str(), &info) == 0;
  if (!has_identity && kv::OwnedPath(identity).has_foreign_link()) {
    return kv::PermanentStartupError(
        fmt::format("the path {} contains a symlink that another user may have created, so kvd "
                    "will not create a member there as root; start kvd as that user, or set "
                    "--data-dir to a path without the symlink",
                    data_dir));
  }
  const bool exists = has_identity || stat(data_dir.c_str(), &info) == 0;
  if (geteuid() != 0 || !exists || info.st_uid == 0) return absl::OkStatus();
  // Make an exception if the binary was invoked as `etcd`, because etcd's image and Kubespray's
  // service both run as root on volumes of any owner.
  if (config.as_etcd) return absl::OkStatus();
  return kv::PermanentStartupError(
      fmt::format("the data in {0} belongs to user {1}, who would be unable to open files that kvd "
                  "creates as root; start kvd as that user, or change the owner: chown -R root {2}",
                  data_dir, kv::UserName(info.st_uid), kv::ShellQuoted(data_dir + "/")));
}

// Returns `exit_status`, after setting an alarm that ends the process if the rest of the shutdown
// hangs. All data is durable by now, but destructors still join threads, and a backup thread may be
// stuck on a network file system.
int LimitExitTime(int exit_status) {
  constexpr unsigned kExitTimeoutSeconds = 10;
  static volatile sig_atomic_t status = 0;
  status = exit_status;
  signal(SIGALRM, [](int) { std::_Exit(status); });
  alarm(kExitTimeoutSeconds);
  return exit_status;
}

int Run(kv::Config config, const kv::ConfigSources& sources, const kv::ConfigSources& periodic) {
  const int signals = OpenSignals();
  const int events = eventfd(0, EFD_CLOEXEC);
  if (signals < 0 || events < 0) {
    std::perror("kvd: cannot wait for signals");
    return 1;
  }
  // Open the log after OpenSignals, so that the log's threads inherit the blocked signals.
  absl::Status opened = kv::OpenProcessLog(config.logging);
  if (opened.ok()) opened = kv::OpenAuditFile(config.logging, config.services.audit);
  if (!opened.ok()) return ReportConfigError(opened);
  const int poll_timeout = config.runtime_config_file.empty() ? -1 : kReloadIntervalMs;
  kv::Server server(std::move(config), [events](int exit_status) {
    const std::array event_by_exit_status{kRemoved, kFailed, kRefused};
    eventfd_write(events, event_by_exit_status.at(static_cast<size_t>(exit_status)));
  });
  if (const absl::Status status = server.Start(); !status.ok()) {
    spdlog::critical("cannot start: {}", kv::Message(status));
    return kv::ExitStatusOf(status);
  }
  int exit_status = 0;
  bool stopping = false;
  std::string reload_error;
  std::optional<std::chrono::steady_clock::time_point> last_signal_time;
  while (true) {
    std::array<pollfd, 2> ready = {{{signals, POLLIN, 0}, {events, POLLIN, 0}}};
    const int ready_count = poll(ready.data(), ready.size(), stopping ? -1 : poll_timeout);
    if (ready_count < 0) continue;
    if (ready_count == 0) {
      Reload(periodic, server, reload_error);
      continue;
    }
    if (ready[0].revents != 0) {
      const uint32_t number = TakeSignal(signals, exit_status);
      if (number == SIGHUP) {
        if (!stopping) Reload(sources, server, reload_error);
        continue;
      }
      const auto now = std::chrono::steady_clock::now();
      if (last_signal_time && now - *last_signal_time < kSignalDebounce) continue;
      last_signal_time = now;
      // A signal during shutdown first cuts short the server's wait. If the server is not waiting,
      // the signal ends the process at once.
      if (stopping && !server.SkipWaits()) {
        spdlog::warn("second signal: exiting immediately; all acknowledged writes are durable");
        kv::FlushProcessLog();
        std::_Exit(exit_status);
      }
      if (!stopping) spdlog::info("stopping: signal={}", number);
    }
    uint64_t event_bits = 0;
    if (ready[1].revents != 0) eventfd_read(events, &event_bits);
    if ((event_bits & kFailed) != 0) exit_status = 1;
    if ((event_bits & kRefused) != 0) exit_status = 2;
    kv::ExitInsteadOfRestarting(exit_status);
    if ((event_bits & kStopped) != 0) return LimitExitTime(exit_status);
    if (!stopping) {
      stopping = true;
      server.Stop([events] { eventfd_write(events, kStopped); });
    }
  }
}

// Sets the soft core limit to 0, because a core dump would contain keys and tokens. The hard limit
// is unchanged, so that an operator can allow dumps again with prlimit.
void DisableCoreDumps() {
  rlimit limit{};
  if (getrlimit(RLIMIT_CORE, &limit) != 0) return;
  limit.rlim_cur = 0;
  setrlimit(RLIMIT_CORE, &limit);
}

}  // namespace

KV_OPEN_STANDARD_FILES;

int main(int argc, char** argv) {
  kv::SignalStack signal_stack;
  kv::ReportCrashes({"stderr"}, /*json=*/false);  // OpenProcessLog sets the real outputs.
  unsetenv("SSLKEYLOGFILE");  // libcurl would write the keys of its TLS sessions to that file.
  if (const std::optional<int> verified = kv::RunIfVerification(argc, argv)) return *verified;
  SettingsFiles files;
  kv::ConfigSources sources = Sources(argc, argv, &files);
  absl::StatusOr<kv::CommandLine> line = Configure(sources);
  if (!files.error().ok()) return ReportConfigError(files.error());
  if (!line.ok()) return ReportConfigError(line.status());
  if (line->print) {
    std::fputs(line->print->c_str(), stdout);
    return 0;
  }
  if (!line->dry_run) {
    kv::PinDataDirectory(line->config);
    // The data directory may have been swapped between Configure and PinDataDirectory. If files
    // have appeared or vanished since Configure looked for them, start over.
    if (!files.ExistenceUnchanged()) {
      kv::RestartProcess("the data directory changed during startup; restarting",
                         /*disk_full=*/false);
    }
  }
  if (const absl::Status owned = CheckRootMayUseData(line->config); !owned.ok()) {
    return ReportConfigError(owned);
  }
  if (line->dry_run) return DryRun(std::move(line->config));
  // Keep other users from reading the data. In an etcd-style data directory, exclude the group too,
  // because security audits of etcd expect mode 0700.
  umask(umask(0) | S_IRWXO | (line->config.etcd_dir.empty() ? 0 : S_IRWXG));
  DisableCoreDumps();
  files.StopWaiting();
  // A periodic reload rereads only the runtime file, and uses the cached contents of all others.
  kv::ConfigSources periodic = sources;
  periodic.read_file = [&files,
                        runtime = line->config.runtime_config_file](const std::string& path) {
    return path == runtime ? files.Read(path) : files.LastRead(path);
  };
  const int exit_status = Run(std::move(line->config), sources, periodic);
  kv::FlushProcessLog();
  return exit_status;
}
