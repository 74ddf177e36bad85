#include "server/app/process_log.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <spdlog/pattern_formatter.h>
#include <spdlog/sinks/base_sink.h>
#include <spdlog/sinks/rotating_file_sink.h>
#include <spdlog/spdlog.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <exception>
#include <filesystem>
#include <future>
#include <mutex>
#include <new>
#include <system_error>
#include <utility>
#include <vector>

#include "absl/strings/str_replace.h"
#include "absl/time/clock.h"
#include "base/check.h"
#include "base/log_fields.h"
#include "base/owned_path.h"
#include "base/runtime/thread_runtime.h"
#include "base/same_file.h"
#include "base/status.h"
#include "server/app/crash_report.h"
#include "server/net/http/plain_http.h"

namespace kv {
namespace {

constexpr size_t kQueueBytesMax = size_t{1} << 20;        // Several thousand lines.
constexpr size_t kAuditQueueBytesMax = size_t{16} << 20;  // About a second of lines at peak load.
constexpr absl::Duration kFlushTimeout = absl::Seconds(1);

// Returns one writer for each output. They are never destroyed, because their threads may hang.
std::vector<LineWriter*>& LogWriters() {
  static auto* const writers = new std::vector<LineWriter*>;
  return *writers;
}

LineWriter* audit_writer = nullptr;  // It is never destroyed, because its thread may hang.

Runtime* LogRuntime() {
  static Runtime* const runtime = new ThreadRuntime;
  return runtime;
}

std::string TimeOfLine() {
  return absl::FormatTime("%Y-%m-%dT%H:%M:%E3SZ", absl::Now(), absl::UTCTimeZone());
}

// The JSON format uses etcd's field names and levels, so that existing log parsers keep working.
std::string FormatLine(LogFormat format, spdlog::level::level_enum level, std::string_view text,
                       std::string_view fields) {
  const std::string time = TimeOfLine();
  if (format == LogFormat::kText) {
    return fmt::format("{} {} {}\n", time, spdlog::level::to_string_view(level), text);
  }
  constexpr std::array kLevels = {"debug", "debug", "info", "warn", "error", "fatal"};
  return fmt::format(R"({{"ts":"{}","level":"{}","msg":{}{}{}}})", time,
                     kLevels.at(static_cast<size_t>(level)), api::QuoteJson(text),
                     fields.empty() ? "" : ",", fields) +
         '\n';
}

class LineSink final : public spdlog::sinks::base_sink<std::mutex> {
 public:
  explicit LineSink(LogFormat format) : format_(format) {}

 private:
  void sink_it_(const spdlog::details::log_msg& message) override {
    const std::string line =
        FormatLine(format_, message.level, {message.payload.data(), message.payload.size()},
                   FieldsOf(message));
    const auto when_full = message.level == spdlog::level::critical ? LineWriter::WhenFull::kKeep
                                                                    : LineWriter::WhenFull::kDrop;
    for (LineWriter* writer : LogWriters()) writer->Write(line, when_full);
  }
  void flush_() override {}

  const LogFormat format_;
};

// Whether `path` still refers to the open file that `opened` describes.
bool NamesFile(const std::string& path, const struct stat& opened) {
  struct stat named{};
  return stat(path.c_str(), &named) == 0 && IsSameFile(named, opened);
}

// A LogOutput that rotates the file when it is full. It keeps the file's directory open, so that a
// rotation cannot be redirected to another directory. If `path` stops referring to the open file,
// the next write opens `path` again.
struct RotatingOutput {
  size_t operator()(std::string_view text, std::string& error) {
    struct stat opened{};
    const bool is_current = sink != nullptr && directory != nullptr &&
                            stat(pinned.c_str(), &opened) == 0 && NamesFile(path, opened);
    if (!is_current) {
      sink = nullptr;
      owned = std::make_shared<OwnedPath>(path);
    }
    size_t written = 0;
    // Any write may rotate, which renames and creates files. So if kvd runs as root, every write is
    // made with the permissions of the directory's owner (see OwnedPath).
    const auto write = [&](const char* name) {
      written = Write(name, text, error);
      return 0;
    };
    if (owned->Call(write) != 0) error = std::strerror(errno);
    return written;
  }

  size_t Write(const char* name, std::string_view text, std::string& error) {
    try {
      if (sink == nullptr) {
        PinDirectoryOf(name);
        sink = std::make_shared<spdlog::sinks::rotating_file_sink_st>(
            pinned, rotation.file_bytes_max, rotation.old_files_max);
        sink->set_formatter(std::make_unique<spdlog::pattern_formatter>(
            "%v", spdlog::pattern_time_type::utc, /*eol=*/""));
      }
      sink->log({"", spdlog::level::info, text});
      sink->flush();
      return text.size();
    } catch (const spdlog::spdlog_ex& failure) {
      error = absl::StrReplaceAll(failure.what(), {{pinned, path}});
      sink = nullptr;  // A failed rotation may leave the file closed, so reopen it next time.
      return 0;
    }
  }

  // Opens the directory of `file`, and sets `pinned` to /proc/self/fd/N/NAME, which always refers
  // to that directory. If the directory or /proc is missing, `pinned` is the ordinary path, and
  // spdlog creates the directory if needed.
  void PinDirectoryOf(const std::filesystem::path& file) {
    const std::filesystem::path parent = file.parent_path() / ".";
    directory = std::make_shared<Descriptor>(open(parent.c_str(), O_PATH | O_CLOEXEC));
    const bool can_pin = directory->get() >= 0 && HasDescriptorPaths();
    pinned = can_pin ? DescriptorPath(directory->get()) / file.filename() : file;
    if (!can_pin) directory = nullptr;
  }

  std::string path;
  LogRotation rotation;
  std::shared_ptr<Descriptor> directory = nullptr;
  std::string pinned = {};  // The path that spdlog opens. See PinDirectoryOf.
  std::shared_ptr<OwnedPath> owned = nullptr;
  spdlog::sink_ptr sink = nullptr;
};

// A LogOutput that opens its path again if the file was renamed or deleted, for example by
// logrotate.
struct FileOutput {
  size_t operator()(std::string_view text, std::string& error) {
    struct stat opened{};
    if (fstat(file, &opened) != 0 || !NamesFile(path, opened)) {
      if (file >= 0) close(file);
      file = OwnedPath(path, OwnedPath::Use::kOpen).Call([](const char* name) {
        return open(name, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NOCTTY, 0666);
      });
    }
    if (file >= 0) return DescriptorOutput(file)(text, error);
    error = std::strerror(errno);
    return 0;
  }

  std::string path;
  int file = -1;
};

absl::StatusOr<LogOutput> OpenLogOutput(std::string_view flag, const std::string& name,
                                        const LogConfig& config) {
  if (name == "stderr") return DescriptorOutput(STDERR_FILENO);
  if (name == "stdout") return DescriptorOutput(STDOUT_FILENO);
  LogOutput output = FileOutput{name};
  // Never rotate a device such as /dev/stdout, because rotation renames the file.
  if (config.rotation && !name.starts_with("/dev/")) {
    output = RotatingOutput{name, *config.rotation};
  }
  std::string error;
  output("", error);  // An empty write opens the file.
  if (error.empty()) return output;
  return InvalidArgument("cannot open the log file {}: {}; correct {}", name, error, flag);
}

// Logs an uncaught exception before the process exits.
[[noreturn]] void OnUncaughtException() {
  try {
    if (const std::exception_ptr thrown = std::current_exception()) std::rethrow_exception(thrown);
    spdlog::critical("std::terminate called without an active exception");
  } catch (const std::bad_alloc&) {
    LogAndExit(
        "out of memory: an allocation failed; give the process more memory, or lower "
        "--memory-bytes");
  } catch (const std::system_error& error) {
    LogAndExit(
        fmt::format("cannot start a thread or allocate another system resource: {}; check the "
                    "thread and memory limits (ulimit -u, ulimit -v, pids.max)",
                    error.what()));
  } catch (const std::exception& error) {
    spdlog::critical("uncaught exception: {}", error.what());
  } catch (...) {
    spdlog::critical("uncaught exception of an unknown type");
  }
  FlushProcessLog();
  std::abort();
}

}  // namespace

LogOutput DescriptorOutput(int descriptor) {
  return [descriptor](std::string_view text, std::string& error) {
    size_t written = 0;
    while (written < text.size()) {
      const ssize_t taken = write(descriptor, text.data() + written, text.size() - written);
      if (taken >= 0) {
        written += static_cast<size_t>(taken);
      } else if (errno == EAGAIN) {  // Another process may have made the descriptor non-blocking.
        pollfd writable{descriptor, POLLOUT, 0};
        poll(&writable, 1, -1);
      } else if (errno != EINTR) {
        error = std::strerror(errno);
        break;
      }
    }
    return written;
  };
}

LineWriter::LineWriter(Runtime* runtime, LogOutput output, size_t queue_bytes_max, LogFormat format)
    : output_(std::move(output)),
      queue_bytes_max_(queue_bytes_max),
      format_(format),
      loop_(runtime->NewLoop("log-lines")) {}

void LineWriter::Write(std::string_view line, WhenFull when_full) {
  const MutexLock lock(mutex_);
  const bool was_empty = queued_.empty();
  // Once a line is dropped, keep dropping until the loop has emptied the queue, so that there is a
  // single gap and the "lines were dropped" message appears exactly there.
  const bool full = !was_empty && (dropped_ > 0 || queued_.size() + line.size() > queue_bytes_max_);
  if (full && when_full == WhenFull::kDrop) {
    ++dropped_;
    ++lost_total_;
    return;
  }
  queued_ += line;
  if (was_empty) loop_->Post([this] { WriteQueued(); });
}

void LineWriter::Flush(absl::Duration timeout) {
  const auto written = std::make_shared<std::promise<void>>();
  loop_->Post([written] { written->set_value(); });
  written->get_future().wait_for(absl::ToChronoNanoseconds(timeout));
}

std::string LineWriter::Report(int64_t lines, std::string_view what) const {
  return FormatLine(format_, spdlog::level::warn, fmt::format("{} log lines {}", lines, what),
                    fmt::format(R"("lost_lines":{})", lines));
}

void LineWriter::WriteQueued() {
  std::string lines;
  int64_t dropped = 0;
  {
    const MutexLock lock(mutex_);
    lines.swap(queued_);
    dropped = std::exchange(dropped_, 0);
  }
  // Write a report of earlier failed writes, then the queued lines, then a report of dropped lines.
  std::string text = ends_mid_line_ ? "\n" : "";
  if (unreported_losses_ > 0) {
    text += Report(unreported_losses_, fmt::format("could not be written: {}", lost_reason_));
  }
  const size_t report_bytes = text.size();
  text += lines;
  if (dropped > 0) text += Report(dropped, "were dropped because the log output was blocked");
  const size_t written = output_(text, lost_reason_);
  if (written > 0) ends_mid_line_ = text[written - 1] != '\n';
  if (written >= report_bytes) unreported_losses_ = 0;
  // After a short write, count the queued lines that were not written completely.
  const size_t written_after_report = written - std::min(written, report_bytes);
  const size_t line_bytes_written = std::min(written_after_report, lines.size());
  const int64_t lost = std::ranges::count(std::string_view(lines).substr(line_bytes_written), '\n');
  lost_total_ += static_cast<uint64_t>(lost);
  // If the report of dropped lines was cut off too, include those lines in the next report.
  unreported_losses_ += lost + (written < text.size() ? dropped : 0);
}

absl::Status OpenProcessLog(const LogConfig& config) {
  for (const std::string& name : config.outputs) {
    ASSIGN_OR_RETURN(LogOutput output, OpenLogOutput("--log-outputs", name, config));
    LogWriters().push_back(
        new LineWriter(LogRuntime(), std::move(output), kQueueBytesMax, config.format));
  }
  auto logger = std::make_shared<spdlog::logger>("kvd", std::make_shared<LineSink>(config.format));
  logger->set_level(config.level);
  spdlog::set_default_logger(std::move(logger));
  TheCheckHook() = [](std::string_view failure) {
    spdlog::critical("{}", failure);
    FlushProcessLog();
    // Abort here, because after this hook FailCheck writes to standard error, which may block.
    std::abort();
  };
  std::set_terminate(OnUncaughtException);
  ReportCrashes(config.outputs, config.format == LogFormat::kJson);
  return absl::OkStatus();
}

absl::Status OpenAuditFile(const LogConfig& config, api::AuditFile& file) {
  if (config.audit_output.empty()) return absl::OkStatus();
  ASSIGN_OR_RETURN(LogOutput output, OpenLogOutput("--audit-log", config.audit_output, config));
  audit_writer =
      new LineWriter(LogRuntime(), std::move(output), kAuditQueueBytesMax, LogFormat::kJson);
  file.write = [](std::string_view fields) {
    audit_writer->Write(fmt::format("{{\"ts\":\"{}\"{}}}\n", TimeOfLine(), fields));
  };
  file.lost_lines = [] { return audit_writer->lost_lines(); };
  return absl::OkStatus();
}

void FlushProcessLog() {
  if (audit_writer != nullptr) audit_writer->Flush(kFlushTimeout);
  for (LineWriter* writer : LogWriters()) writer->Flush(kFlushTimeout);
}

void LogAndExit(std::string_view reason) {
  spdlog::critical("{}", reason);
  FlushProcessLog();
  std::_Exit(1);
}

}  // namespace kv
