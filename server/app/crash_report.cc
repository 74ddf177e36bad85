// The code here runs in a signal handler, so it must not allocate memory or lock our mutexes. That
// is why it does not use the queues of process_log.h.
#include "server/app/crash_report.h"

#include <dlfcn.h>
#include <execinfo.h>
#include <fcntl.h>
#include <fmt/format.h>
#include <link.h>
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <cstdint>
#include <ctime>
#include <string_view>
#include <utility>

#include "absl/time/civil_time.h"
#include "base/version.h"

namespace kv {
namespace {

constexpr std::array kCrashSignals = {SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGABRT, SIGTRAP, SIGSYS};
constexpr int kFramesMax = 64;        // This many stack frames fit into one log line.
constexpr size_t kHandlerFrames = 2;  // Skips OnCrash and the signal trampoline.
constexpr int kFullPipeWaitMs = 200;
constexpr unsigned kReportSecondsMax = 3;

struct CrashLog {
  std::vector<std::string> outputs;
  bool json = false;
};
CrashLog* crash_log = nullptr;  // It is never destroyed, because destructors can crash too.
std::atomic<int> crash_signal = 0;

// One line of the report, in the format of the log. Its text is not escaped for JSON.
class CrashLine {
 public:
  CrashLine() {
    timespec now{};
    clock_gettime(CLOCK_REALTIME, &now);
    const absl::CivilSecond utc = absl::CivilSecond(1970) + now.tv_sec;
    Append("{}{}-{:02}-{:02}T{:02}:{:02}:{:02}.{:03}Z{}", crash_log->json ? R"({"ts":")" : "",
           utc.year(), utc.month(), utc.day(), utc.hour(), utc.minute(), utc.second(),
           now.tv_nsec / 1'000'000,
           crash_log->json ? R"(","level":"fatal","msg":")" : " critical ");
  }

  template <typename... Values>
  void Append(fmt::format_string<Values...> format, Values&&... values) {
    const char* end = fmt::format_to_n(text_.data() + size_, text_.size() - size_, format,
                                       std::forward<Values>(values)...)
                          .out;
    size_ = static_cast<size_t>(end - text_.data());
  }

  // Appends "file+offset" for the address `code`. The file is kvd or a shared library.
  void AppendFrame(char* code) {
    Dl_info symbol{};
    link_map* file = nullptr;
    // dladdr1 takes the dynamic loader's lock. On a deadlock, OnCrash's alarm ends the process.
    if (dladdr1(code, &symbol, reinterpret_cast<void**>(&file), RTLD_DL_LINKMAP) == 0) {
      return Append(" ?");
    }
    const std::string_view path = file->l_name;
    Append(" {:.40}+{:#x}", path.empty() ? "kvd" : path.substr(path.rfind('/') + 1),
           reinterpret_cast<uintptr_t>(code) - file->l_addr);
  }

  void Write() {
    Append("{}\n", crash_log->json ? "\"}" : "");
    for (const std::string& name : crash_log->outputs) {
      if (name == "stderr" || name == "stdout") {
        WriteTo(name == "stderr" ? STDERR_FILENO : STDOUT_FILENO);
      } else {
        // As root, neither create the file nor follow a symlink, because the directory's owner
        // could redirect the write. Paths under /dev are trusted. OwnedPath, the usual protection,
        // cannot be used here because it allocates memory.
        const int access = geteuid() == 0 && !name.starts_with("/dev/") ? O_NOFOLLOW : O_CREAT;
        const int file =
            open(name.c_str(), O_WRONLY | O_APPEND | access | O_NONBLOCK | O_NOCTTY, 0666);
        if (file < 0) continue;
        WriteTo(file);
        close(file);
      }
    }
  }

 private:
  void WriteTo(int file) const {
    pollfd writable{file, POLLOUT, 0};
    if (poll(&writable, 1, kFullPipeWaitMs) > 0) (void)!write(file, text_.data(), size_);
  }

  std::array<char, PIPE_BUF> text_{};
  size_t size_ = 0;
};

// Terminates the process by raising the crash signal again with its default action.
[[noreturn]] void EndByCrashSignal() {
  signal(crash_signal, SIG_DFL);
  sigset_t set;
  sigemptyset(&set);
  sigaddset(&set, crash_signal);
  pthread_sigmask(SIG_UNBLOCK, &set, nullptr);
  raise(crash_signal);
  // Only reached by PID 1 of a container, for which the kernel ignores the raised signal.
  _exit(128 + crash_signal);
}

void OnCrash(int number, siginfo_t* info, void*) {
  if (int none = 0; !crash_signal.compare_exchange_strong(none, number)) {
    for (;;) pause();  // Another thread crashed first and will end the process.
  }
  // End the process after a timeout, in case writing the report hangs.
  struct sigaction timeout{};
  timeout.sa_handler = [](int) { EndByCrashSignal(); };
  sigaction(SIGALRM, &timeout, nullptr);
  alarm(kReportSecondsMax);

  // Write the summary before the backtrace, because unwinding a corrupt stack can crash again.
  std::array<char, 16> thread{};
  prctl(PR_GET_NAME, thread.data());
  CrashLine summary;
  summary.Append("kvd has crashed: signal=SIG{} version={} commit={} architecture={} thread={}; ",
                 sigabbrev_np(number), api::kKvdVersion, api::kCommit, api::kArchitecture,
                 thread.data());
  // An si_code of 0 or less means that the signal came from kill() or a similar call.
  if (info->si_code <= 0 && info->si_pid != getpid()) {
    summary.Append("the signal was sent by another process; ");
  }
  summary.Append("see 'A member crashes' in docs/operate/troubleshooting.md");
  summary.Write();

  std::array<void*, kFramesMax> frames{};
  const auto count = static_cast<size_t>(backtrace(frames.data(), kFramesMax));
  CrashLine stack;
  stack.Append("stack trace:");
  for (size_t i = kHandlerFrames; i < count; ++i) {
    // The first frame is the instruction that crashed, and the others are return addresses.
    // Subtract 1 from those, so that they point into the call instruction.
    stack.AppendFrame(static_cast<char*>(frames[i]) - (i > kHandlerFrames ? 1 : 0));
  }
  stack.Write();
  EndByCrashSignal();
}

}  // namespace

void ReportCrashes(std::vector<std::string> outputs, bool json) {
  delete std::exchange(crash_log, new CrashLog{std::move(outputs), json});
  void* frame = nullptr;
  // The first call of backtrace loads a library, which is unsafe in a signal handler, so do it now.
  backtrace(&frame, 1);
  struct sigaction action{};
  action.sa_sigaction = OnCrash;
  action.sa_flags = SA_SIGINFO | SA_ONSTACK;
  for (const int number : kCrashSignals) sigaddset(&action.sa_mask, number);
  for (const int number : kCrashSignals) {
    struct sigaction before{};
    sigaction(number, nullptr, &before);
    if (before.sa_handler == SIG_DFL) sigaction(number, &action, nullptr);
  }
}

}  // namespace kv
