// StateDamage is what a member knows about damage in its current state. Any thread may report a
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

#include "base/mutex.h"
#include "storage/disk/files.h"
#include "storage/mvcc/values.h"

namespace kv {

class StateDamage {
 public:
  enum class Kind : uint8_t {  // A later kind is worse.
    kNone,
    kRemembered,  // An earlier process found damaged files. The operator may have restored them.
    kFiles,       // Some reads fail.
    kStalled,     // The next entry cannot be applied.
    kLost,        // The state cannot be opened. An empty placeholder stands in for it.
    kDiverged,    // The state differs from that of the majority, so reads may be wrong.
  };
  struct Finding {
    Kind kind = Kind::kNone;
    std::string text;      // A description for the operator, which may name files.
    uint64_t repairs = 0;  // How many damaged states this process has replaced.
  };

  // `changed` runs after each change with mutex_ held, so it should do no more than post a task.
  explicit StateDamage(std::function<void()> changed) : changed_(std::move(changed)) {}

  Kind kind() const { return kind_; }
  Finding finding() const {
    const MutexLock lock(mutex_);
    return {kind_, text_, repairs_};
  }
  // Whether the finding is a large value that fails its checksum, which a deletion removes.
  bool only_bad_values() const {
    const MutexLock lock(mutex_);
    return kind_ <= Kind::kFiles && IsBadValue(text_);
  }

  void Report(Kind kind, std::string_view text) {
    const MutexLock lock(mutex_);
    const bool is_worse = IsIoError(text_) || (IsBadValue(text_) && !IsBadValue(text));
    const bool says_more = is_worse && !IsIoError(text) && kind != Kind::kRemembered;
    if (kind > kind_ || says_more) Set(std::max(kind, kind_.load()), text);
  }
  void OnReplaced() {
    const MutexLock lock(mutex_);
    if (kind_ == Kind::kNone) return;
    ++repairs_;
    Set(Kind::kNone, "");
  }
  // Clears a finding whose files are sound again, unless a worse one has come meanwhile.
  void Withdraw(std::string_view text) {
    const MutexLock lock(mutex_);
    if (kind_ <= Kind::kFiles && text == text_) Set(Kind::kNone, "");
  }

 private:
  static bool IsBadValue(std::string_view text) { return text.find(kBadValueText) != text.npos; }
  void Set(Kind kind, std::string_view text) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mutex_) {
    kind_ = kind;
    text_ = text;
    changed_();
  }

  const std::function<void()> changed_;
  std::atomic<Kind> kind_ = Kind::kNone;
  mutable Mutex mutex_;
  std::string text_ ABSL_GUARDED_BY(mutex_);
  uint64_t repairs_ ABSL_GUARDED_BY(mutex_) = 0;
};

}  // namespace kv
