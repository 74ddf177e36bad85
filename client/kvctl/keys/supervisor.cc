#include "client/kvctl/keys/supervisor.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <csignal>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <sstream>
#include <thread>
#include <utility>

#include "base/status.h"
#include "base/text.h"

namespace kv::kvctl {
namespace {

// How often SIGKILL is repeated, because a process may fork while the others are being killed.
constexpr absl::Duration kKillInterval = absl::Milliseconds(20);

// One message between kvctl and the supervisor. In a kStart packet, the environment variables
// follow, separated by zero bytes.
struct Packet {
  enum Kind : int64_t {
    kDeadlines,  // To the supervisor: the times for SIGTERM and SIGKILL, in nanoseconds.
    kSignal,     // To the supervisor: a signal's number and its si_code.
    kStart,      // To the supervisor.
    kMissed,     // To kvctl: a deadline has passed.
    kCannotRun,  // To kvctl: the errno.
    kExited,     // To kvctl: the wait status.
  };
  Kind kind;
  int64_t first = 0;
  int64_t second = 0;
};

void SendPacket(int socket, const Packet& packet, const std::string& text = "") {
  const std::string bytes =
      std::string(reinterpret_cast<const char*>(&packet), sizeof packet) + text;
  // If this fails, the other process has died, which the next ReceivePacket reports.
  send(socket, bytes.data(), bytes.size(), MSG_NOSIGNAL);
}

// Returns nullopt if the other process has died.
std::optional<Packet> ReceivePacket(int socket, std::string* text = nullptr) {
  ssize_t size = recv(socket, nullptr, 0, MSG_PEEK | MSG_TRUNC);
  // ECONNRESET only means that the other process left packets unread. Its own are still queued.
  if (size < 0 && errno == ECONNRESET) size = recv(socket, nullptr, 0, MSG_PEEK | MSG_TRUNC);
  if (size < static_cast<ssize_t>(sizeof(Packet))) return std::nullopt;
  std::string bytes(static_cast<size_t>(size), '\0');
  while (recv(socket, bytes.data(), bytes.size(), 0) < 0 && errno == ECONNRESET) {
  }
  Packet packet{};
  std::memcpy(&packet, bytes.data(), sizeof packet);
  if (text != nullptr) *text = bytes.substr(sizeof packet);
  return packet;
}

int PollMilliseconds(absl::Duration timeout) {
  const absl::Duration bounded = std::clamp(timeout, absl::ZeroDuration(), absl::Hours(1));
  return static_cast<int>(absl::ToInt64Milliseconds(absl::Ceil(bounded, absl::Milliseconds(1))));
}

// Returns the fields of a /proc/PID/stat file, starting with the third, which is the state.
std::istringstream ReadStatFields(const std::filesystem::path& path) {
  // The format is "PID (NAME) STATE PARENT ...", and the name may contain any character.
  std::string stat;
  std::ifstream file(path);
  std::getline(file, stat, '\0');
  return std::istringstream(stat.substr(stat.rfind(')') + 1));
}

// Returns the running descendants of this process, parents first, without `skipped` and theirs.
std::vector<pid_t> Descendants(const std::vector<pid_t>& skipped = {}) {
  std::error_code error;
  // The IDs in /proc are meaningless if it belongs to another PID namespace.
  if (std::filesystem::read_symlink("/proc/self", error) != std::to_string(getpid())) return {};
  std::multimap<pid_t, pid_t> children;
  for (std::filesystem::directory_iterator entry("/proc", error), end; !error && entry != end;
       entry.increment(error)) {
    const auto pid = ParseNumber<pid_t>(entry->path().filename().string());
    if (!pid || std::ranges::count(skipped, *pid) > 0) continue;
    std::istringstream fields = ReadStatFields(entry->path() / "stat");
    char state = 0;
    pid_t parent = 0;
    if (fields >> state >> parent) children.emplace(parent, *pid);
  }
  std::vector<pid_t> found = {getpid()};
  for (size_t i = 0; i < found.size(); ++i) {
    while (auto child = children.extract(found[i])) found.push_back(child.mapped());
  }
  return {found.begin() + 1, found.end()};
}

// Replaces the name and the command line, so that `killall kvctl` and `pkill -f` spare this
// process.
void RenameProcess(std::string_view name) {
  prctl(PR_SET_NAME, std::string(name).c_str());
  constexpr int kArgStartField = 48;  // See proc_pid_stat(5).
  std::istringstream fields = ReadStatFields("/proc/self/stat");
  std::string skipped;
  for (int field = 3; field < kArgStartField; ++field) fields >> skipped;
  uintptr_t begin = 0;
  uintptr_t end = 0;
  fields >> begin >> end;
  // argv[0] isn't the first word if the dynamic loader was run as a program.
  const auto argv0 = reinterpret_cast<uintptr_t>(program_invocation_name);
  if (argv0 < begin || argv0 >= end) return;
  char* const words = program_invocation_name - (argv0 - begin);
  std::fill_n(words, end - begin, '\0');
  name.copy(words, end - begin - 1);
}

// The code of the supervisor process. All its signals are blocked.
class SupervisorProcess {
 public:
  SupervisorProcess(int socket, std::vector<std::string> program, const sigset_t& program_mask)
      : socket_(socket), program_(std::move(program)), program_mask_(program_mask) {}

  [[noreturn]] void Run(sigset_t signals) {
    RenameProcess("lock-supervisor");
    prctl(PR_SET_CHILD_SUBREAPER, 1);
    std::signal(SIGCHLD, SIG_DFL);
    sigaddset(&signals, SIGCHLD);
    const int signal_file = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK);
    if (signal_file < 0) Exit({Packet::kCannotRun, errno});
    for (;;) {
      const absl::Duration next = missed_ ? kill_at_ : std::min(terminate_at_, kill_at_);
      std::array<pollfd, 2> files = {{{socket_, POLLIN, 0}, {signal_file, POLLIN, 0}}};
      poll(files.data(), files.size(),
           PollMilliseconds(std::max(next - Supervisor::Now(), kKillInterval)));
      // Read all packets, so that only the newest deadlines count.
      while (socket_ >= 0 && poll(files.data(), 1, 0) > 0) Receive();
      for (signalfd_siginfo info{}; read(signal_file, &info, sizeof info) > 0;) {
        if (info.ssi_signo != SIGCHLD) Forward(static_cast<int>(info.ssi_signo), info.ssi_code);
      }
      if (child_ == 0) continue;
      Reap();
      EnforceDeadlines();
    }
  }

 private:
  [[noreturn]] void Exit(const Packet& result) const {
    SendPacket(socket_, result);
    _exit(0);
  }

  void Receive() {
    std::string text;
    const std::optional<Packet> packet = ReceivePacket(socket_, &text);
    if (!packet) {  // kvctl has died.
      if (child_ == 0) _exit(0);
      socket_ = -1;
      kill_at_ = -absl::InfiniteDuration();
    } else if (packet->kind == Packet::kDeadlines) {
      terminate_at_ = absl::Nanoseconds(packet->first);
      kill_at_ = absl::Nanoseconds(packet->second);
    } else if (packet->kind == Packet::kSignal) {
      Forward(static_cast<int>(packet->first), static_cast<int>(packet->second));
    } else {
      Start(Split(text, '\0'));
    }
  }

  void Start(std::vector<std::string> variables) {
    if (Supervisor::Now() >= terminate_at_) {
      SendPacket(socket_, {Packet::kMissed});
      Exit({Packet::kCannotRun, ECANCELED});
    }
    const pid_t supervisor = getpid();
    std::array<int, 2> gate{};
    if (pipe2(gate.data(), O_CLOEXEC) != 0) Exit({Packet::kCannotRun, errno});
    child_ = fork();
    if (child_ < 0) Exit({Packet::kCannotRun, errno});
    if (child_ > 0) {
      setsid();
      for (const int end : gate) close(end);
      return;
    }
    // Wait until the supervisor has left the group. If SIGKILL for the group could still reach it,
    // nothing would stop the program's children in other groups.
    close(gate[1]);
    if (char byte = 0; read(gate[0], &byte, 1) != 0) Exit({Packet::kCannotRun, errno});
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != supervisor) _exit(1);
    for (std::string& variable : variables) putenv(variable.data());
    std::vector<char*> words;
    for (std::string& word : program_) words.push_back(word.data());
    words.push_back(nullptr);
    sigprocmask(SIG_SETMASK, &program_mask_, nullptr);
    execvp(words[0], words.data());
    Exit({Packet::kCannotRun, errno});
  }

  // Only the program gets the signal, so that it can shut down its children in its own way.
  void Forward(int signal, int code) {
    if (child_ == 0) Exit({Packet::kCannotRun, ECANCELED});
    if (signal != SIGUSR1 && signal != SIGUSR2) interrupted_ = true;
    // The terminal sends Ctrl-C to the whole process group, and a second one often means "abort".
    const bool from_keyboard = code == SI_KERNEL && signal != SIGHUP;
    for (const pid_t pid : status_ ? Descendants() : std::vector{child_}) {
      if (!from_keyboard || getpgid(pid) != group_) kill(pid, signal);
    }
  }

  void SignalAll(int signal) const {
    std::vector<pid_t> all = Descendants();
    if (all.empty() && !status_) all.push_back(child_);  // /proc is not available.
    for (const pid_t pid : all) kill(pid, signal);
  }

  // Collects the processes that have exited, and exits if there is nothing left to wait for.
  void Reap() {
    const bool was_running = !status_;
    int status = 0;
    pid_t pid = 0;
    while ((pid = waitpid(-1, &status, WNOHANG)) > 0) {
      if (pid == child_ && !status_) status_ = status;
    }
    if (!status_) return;
    const bool finished = WIFEXITED(*status_) && !interrupted_ && !missed_;
    if (finished || pid < 0) Exit({Packet::kExited, *status_});
    if (was_running && !missed_) SignalAll(SIGTERM);
  }

  void EnforceDeadlines() {
    const absl::Duration now = Supervisor::Now();
    if (now >= kill_at_) {
      SignalAll(SIGKILL);
    } else if (now >= terminate_at_ && !missed_) {
      SignalAll(SIGTERM);
    } else {
      return;
    }
    if (!std::exchange(missed_, true)) SendPacket(socket_, {Packet::kMissed});
  }

  int socket_;  // -1 once kvctl has died.
  std::vector<std::string> program_;
  const sigset_t program_mask_;
  const pid_t group_ = getpgrp();  // The process group of kvctl.
  absl::Duration terminate_at_ = absl::InfiniteDuration();
  absl::Duration kill_at_ = absl::InfiniteDuration();
  pid_t child_ = 0;            // The program, once it has started.
  std::optional<int> status_;  // Its wait status, once it has exited.
  bool interrupted_ = false;   // A signal has asked it to stop.
  bool missed_ = false;        // A deadline has passed.
};

sigset_t ForwardedSignals() {
  sigset_t signals;
  sigemptyset(&signals);
  for (const int signal : {SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2}) sigaddset(&signals, signal);
  struct sigaction hangup{};
  sigaction(SIGHUP, nullptr, &hangup);
  if (hangup.sa_handler != SIG_IGN) sigaddset(&signals, SIGHUP);  // nohup ignores it.
  return signals;
}

}  // namespace

absl::StatusOr<Supervisor> Supervisor::Create(const std::vector<std::string>& program,
                                              std::function<void()> on_signal) {
  std::array<int, 2> ends{};
  if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends.data()) != 0) {
    return CannotRun(program[0], strerror(errno));
  }
  Supervisor supervisor;
  supervisor.name_ = program[0];
  supervisor.socket_ = std::make_shared<Descriptor>(ends[0]);
  const Descriptor other_end(ends[1]);
  supervisor.unrelated_ = Descendants();
  prctl(PR_SET_CHILD_SUBREAPER, 1);  // In case the supervisor is killed.

  const sigset_t forwarded = ForwardedSignals();
  sigset_t all, original;
  sigfillset(&all);
  sigprocmask(SIG_SETMASK, &all, &original);
  const pid_t pid = fork();
  if (pid == 0) {
    close(ends[0]);
    SupervisorProcess(ends[1], program, original).Run(forwarded);
  }
  const int error = errno;
  sigorset(&original, &original, &forwarded);
  sigprocmask(SIG_SETMASK, &original, nullptr);
  if (pid < 0) return CannotRun(program[0], strerror(error));

  std::thread([forwarded, socket = supervisor.socket_, on_signal = std::move(on_signal)] {
    for (siginfo_t info{};;) {
      if (sigwaitinfo(&forwarded, &info) < 0) continue;
      on_signal();
      SendPacket(socket->get(), {Packet::kSignal, info.si_signo, info.si_code});
    }
  }).detach();
  return supervisor;
}

absl::Duration Supervisor::Now() {
  return absl::FromChrono(std::chrono::steady_clock::now().time_since_epoch());
}

void Supervisor::SetDeadlines(absl::Duration now, absl::Duration terminate,
                              absl::Duration kill) const {
  SendPacket(socket_->get(), {Packet::kDeadlines, absl::ToInt64Nanoseconds(now + terminate),
                              absl::ToInt64Nanoseconds(now + kill)});
}

void Supervisor::Start(const std::vector<std::string>& variables) const {
  std::string text;
  for (const std::string& variable : variables) {
    text += text.empty() ? variable : '\0' + variable;
  }
  SendPacket(socket_->get(), {Packet::kStart}, text);
}

std::optional<ProgramResult> Supervisor::Await(absl::Duration timeout) {
  pollfd file{socket_->get(), POLLIN, 0};
  if (poll(&file, 1, PollMilliseconds(timeout)) <= 0) return std::nullopt;
  const std::optional<Packet> packet = ReceivePacket(socket_->get());
  if (!packet) {
    // The supervisor was killed, so kvctl inherits the program's processes.
    for (std::vector<pid_t> left; !(left = Descendants(unrelated_)).empty();) {
      for (const pid_t pid : left) kill(pid, SIGKILL);
      poll(nullptr, 0, PollMilliseconds(kKillInterval));
      while (waitpid(-1, nullptr, WNOHANG) > 0) {
      }
    }
    return ResultOfWait(W_EXITCODE(0, SIGKILL));
  }
  const int number = static_cast<int>(packet->first);
  if (packet->kind == Packet::kExited) return ResultOfWait(number);
  if (packet->kind == Packet::kCannotRun) {
    return ProgramResult{.code = 1, .status = CannotRun(name_, strerror(number))};
  }
  missed_deadline_ = true;
  return std::nullopt;
}

}  // namespace kv::kvctl
