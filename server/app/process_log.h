// The process log, which spdlog writes to standard error, standard output or files.
//
// Logging never blocks. Each output has its own queue and writer thread, so an unread pipe or a
// hung disk cannot stall request handling. When a queue is full, new lines are dropped, and a later
// line reports how many were lost.
#pragma once

#include <spdlog/common.h>

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>

#include "absl/base/thread_annotations.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "server/app/config/config.h"

namespace kv {

// Writes text, and returns the number of bytes written. A short write sets `error`. May block.
using LogOutput = std::function<size_t(std::string_view text, std::string& error)>;
LogOutput DescriptorOutput(int descriptor);

// Writes lines to an output, in order. Thread-safe. The destructor waits for the current write.
class LineWriter {
 public:
  // `queue_bytes_max` limits the queued lines. `runtime` must outlive the writer. `format` applies
  // only to the writer's own reports of lost lines.
  LineWriter(Runtime* runtime, LogOutput output, size_t queue_bytes_max,
             LogFormat format = LogFormat::kText);

  enum class WhenFull { kDrop, kKeep };  // kKeep is for the last line before the process ends.
  // `line` ends with a newline. Never blocks.
  void Write(std::string_view line, WhenFull when_full = WhenFull::kDrop);
  // Waits until all lines are written, for at most `timeout`.
  void Flush(absl::Duration timeout);
  // Returns the number of lines that were dropped or could not be written.
  uint64_t lost_lines() const { return lost_total_; }

 private:
  void WriteQueued();
  std::string Report(int64_t lines, std::string_view what) const;

  const LogOutput output_;
  const size_t queue_bytes_max_;
  const LogFormat format_;
  std::atomic<uint64_t> lost_total_ = 0;

  Mutex mutex_;
  std::string queued_ ABSL_GUARDED_BY(mutex_);
  int64_t dropped_ ABSL_GUARDED_BY(mutex_) = 0;  // The lines dropped since the queue filled up.

  // Only the loop uses these fields.
  int64_t unreported_losses_ = 0;  // Lines that failed to be written and are not reported yet.
  std::string lost_reason_;
  bool ends_mid_line_ = false;  // The last write stopped in the middle of a line.

  const std::unique_ptr<Loop> loop_;  // Last member, so that it is destroyed first.
};

// Opens the log. From then on, a failed check, a disk error or an uncaught exception is logged
// before the process exits. Call it once, before other threads log.
absl::Status OpenProcessLog(const LogConfig& config);
// Opens the file of --audit-log, if the flag is set, and fills in the functions of `file`.
absl::Status OpenAuditFile(const LogConfig& config, api::AuditFile& file);

// Waits until everything logged so far is written, for at most a second per output. Call it before
// the process ends.
void FlushProcessLog();

// Logs `reason` and exits immediately with status 1. This loses no acknowledged writes, because
// they are already synced to the Raft log.
[[noreturn]] void LogAndExit(std::string_view reason);

}  // namespace kv
