// StateCorruption records the corruption found in a member's current state. It keeps the most
// severe kind and the first cause reported for it, unless a later cause is more conclusive, such as
// a checksum mismatch after an I/O error. Thread-safe.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <functional>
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
  enum class Kind : uint8_t {  // In order of increasing severity.
    kNone,
    kRemembered,  // A previous run found corrupt files, which may since have been restored.
    kFiles,       // Some reads fail.
    kStalled,     // The next entry cannot be applied.
    kLost,        // The state cannot be opened. An empty placeholder stands in for it.
    kDiverged,    // The state differs from that of the majority, so reads may be wrong.
  };
  struct Finding : DiskErrorReport {
    Kind kind = Kind::kNone;
    uint64_t repairs = 0;  // How many corrupt states this process has replaced.
  };

  // `changed` runs after each change with mutex_ held, so it should do no more than post a task.
  explicit StateCorruption(std::function<void()> changed) : changed_(std::move(changed)) {}

  Kind kind() const { return kind_; }
  Finding finding() const {
    const MutexLock lock(mutex_);
    return {cause_, kind_, repairs_};
  }
  // Whether the only problem is a large value with a bad checksum, which deleting its key fixes.
  bool only_bad_values() const {
    const MutexLock lock(mutex_);
    return kind_ <= Kind::kFiles && cause_.type == DiskErrorType::kBadValue;
  }

  void Report(Kind kind, const DiskErrorReport& cause) {
    const MutexLock lock(mutex_);
    const bool is_more_conclusive = cause.IsMoreSevereThan(cause_) && kind != Kind::kRemembered;
    if (kind > kind_ || is_more_conclusive) Set(std::max(kind, kind_.load()), cause);
  }
  void OnReplaced() {
    const MutexLock lock(mutex_);
    if (kind_ == Kind::kNone) return;
    ++repairs_;
    Set(Kind::kNone, {});
  }
  // Clears the current finding if it has this `text` and is no worse than kFiles. Call it once the
  // affected files are intact again.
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

// Reports `error` as corruption if it indicates corrupt or missing data, or if the state is already
// corrupt, and returns whether it did. ResourceExhausted is never reported.
inline bool ReportCorruption(StateCorruption* corruption, StateCorruption::Kind kind,
                             const absl::Status& error) {
  if (corruption == nullptr || absl::IsResourceExhausted(error)) return false;
  const bool is_data_loss = absl::IsDataLoss(error) || absl::IsNotFound(error);
  if (!is_data_loss && corruption->kind() == StateCorruption::Kind::kNone) return false;
  corruption->Report(kind, DiskErrorReport::Of(error));
  return true;
}

}  // namespace kv
