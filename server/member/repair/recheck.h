// Recheck schedules repeated reads after a disk error and measures how long the error persists.
// Startup uses it to repeat its inspection, and SelfRepair to verify a running member's files. In
// each round, the caller's function reads the files and passes the result to Record.
//
// A transient error counts against a file only while the rest of the disk works, so Recheck probes
// the disk after each such error by writing new files and reading them back. If the probe fails
// too, the whole disk is down, and the measurement restarts when the outage ends.
//
// It is used only on `loop`, which must stop before Recheck is destroyed. It blocks on the disk.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "absl/time/time.h"
#include "base/runtime/runtime.h"
#include "storage/disk/disk_error.h"

namespace rocksdb {
class Env;
}

namespace kv::repair {

// How long reads must keep failing before `finding` is confirmed as corruption.
absl::Duration TimeToConfirm(const DiskErrorReport& finding);

class Recheck {
 public:
  Recheck(Runtime& runtime, Loop& loop, rocksdb::Env* env, std::string data_dir)
      : runtime_(runtime), loop_(loop), env_(env), data_dir_(std::move(data_dir)) {}

  // Calls `read` after a pause, which is longer if the last read was slow. If that read found an
  // error, first evicts the log and the metadata files from the page cache. Replaces any read that
  // is already scheduled.
  void Schedule(Loop::Task read);
  void Cancel() { ++round_; }  // Drops the scheduled read.

  // Records the result of a read; `finding` is empty if the files are intact. Returns how long this
  // kind of error has persisted on an otherwise working disk.
  absl::Duration Record(const DiskErrorReport& finding);
  // Cancels the scheduled read, and starts to measure a new finding.
  void Restart(const DiskErrorReport& finding);

  // During a disk outage that has lasted for TimeToConfirm, returns the error from writing or
  // reading new files. Otherwise returns an empty string.
  const std::string& outage() const { return measured_.outage; }

 private:
  struct Measurement {
    DiskErrorReport finding = {};
    absl::Duration found_at = {};
    // When the error was first seen on a working disk. Unset during an outage.
    std::optional<absl::Duration> failing_since = {};
    bool confirmed = false;
    std::string outage = {};
  };

  void Probe();

  Runtime& runtime_;
  Loop& loop_;
  rocksdb::Env* const env_;
  const std::string data_dir_;
  uint64_t round_ = 0;
  std::optional<absl::Duration> read_begun_;  // Set while a scheduled read runs.
  absl::Duration read_took_;
  Measurement measured_;
};

}  // namespace kv::repair
