// StateCorruption is what a member knows about damage in its current state. Any thread may report a
// finding. Only the first finding of the worst kind is kept, but an I/O error yields to wrong
// bytes. Thread-safe.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <utility>

#include "absl/status/status.h"
#include "base/mutex.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/mvcc/values.h"

namespace kv {

class StateCorruption {
 public:
  enum class Kind : uint8_t {  // A later kind is worse.
    kNone,
    kRemembered,  // An earlier process found damaged files. The operator may have restored them.
    kFiles,       // Some reads fail.
    kStalled,     // The next entry cannot be applied.
    kLost,        // The state cannot be opened. An empty placeholder stands in for it.
    kDiverged,    // The state differs from that of the majority, so reads may be wrong.
  };
  struct Finding : DiskErrorReport {
    Kind kind = Kind::kNone;
    uint64_t repairs = 0;  // How many damaged states this process has replaced.
  };

  // `changed` runs after each change with mutex_ held, so it should do no more than post a task.
  explicit StateCorruption(std::function<void()> changed) : changed_(std::move(changed)) {}

  Kind kind() const { return kind_; }
  Finding finding() const {
    const MutexLock lock(mutex_);
    return {cause_, kind_, repairs_};
  }
  // Whether the finding is a large value that fails its checksum, which a deletion removes.
  bool only_bad_values() const {
    const MutexLock lock(mutex_);
    return kind_ <= Kind::kFiles && cause_.type == DiskErrorType::kBadValue;
  }

  void Report(Kind kind, const DiskErrorReport& cause) {
    const MutexLock lock(mutex_);
    const bool says_more = cause.IsMoreSevereThan(cause_) && kind != Kind::kRemembered;
    if (kind > kind_ || says_more) Set(std::max(kind, kind_.load()), cause);
  }
  void OnReplaced() {
    const MutexLock lock(mutex_);
    if (kind_ == Kind::kNone) return;
    ++repairs_;
    Set(Kind::kNone, {});
  }
  // Clears a finding whose files are sound again, unless a worse one has come meanwhile.
  void Withdraw(std::string_view text) {
    const MutexLock lock(mutex_);
    if (kind_ <= Kind::kFiles && text == cause_.text) Set(Kind::kNone, {});
  }

 private:
  void Set(Kind kind, const DiskErrorReport& cause) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    kind_ = kind;
    cause_ = cause;
    changed_();
  }

  const std::function<void()> changed_;
  std::atomic<Kind> kind_ = Kind::kNone;
  mutable Mutex mutex_;
  DiskErrorReport cause_ ABSL_GUARDED_BY(mutex_);
  uint64_t repairs_ ABSL_GUARDED_BY(mutex_) = 0;
};

// Reports `error` to `damage` and returns true if data is corrupt or missing, or if the state is
// already known to be damaged. ResourceExhausted never counts as damage.
inline bool ReportCorruption(StateCorruption* corruption, StateCorruption::Kind kind, const absl::Status& error) {
  if (corruption == nullptr || absl::IsResourceExhausted(error)) return false;
  const bool is_gone = absl::IsDataLoss(error) || absl::IsNotFound(error);
  if (!is_gone && corruption->kind() == StateCorruption::Kind::kNone) return false;
  corruption->Report(kind, DiskErrorReport::Of(error));
  return true;
}

}  // namespace kv
