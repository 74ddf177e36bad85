// A watcher is a cursor into the history of a key range. Only WatchHub uses these types.
//
// A member may have a hundred thousand watchers, most of them idle, so their size matters.
#pragma once

#include <cstdint>
#include <memory>
#include <string_view>

#include "storage/mvcc/keys.h"

namespace kv {

struct WatchStream;

struct Watcher {
  // A synced watcher receives each revision as it is applied. An unsynced one must first read older
  // revisions. A blocked one is waiting, either for a slow client or for memory to become free.
  enum class State : uint8_t { kSynced, kUnsynced, kBlocked };

  KeyRange range;     // The end is empty if `one_key` is set.
  Revision next = 0;  // The first revision that was not delivered yet.
  int64_t id = 0;
  WatchStream* stream = nullptr;
  std::shared_ptr<void> hold;  // Lives as long as the watcher (see WatchSpec::hold).

  // Links for the intrusive WatcherList.
  Watcher* before = nullptr;
  Watcher* after = nullptr;

  // The 1-based position of this watcher's entry in WatchHub::gathered_, or 0 if it has no entry.
  uint32_t gathered = 0;
  State state = State::kUnsynced;
  bool one_key : 1 = false;
  bool begun : 1 = false;     // False while its start revision is in the future.
  bool previous : 1 = false;  // Whether events include prev_kv.
  bool puts : 1 = true;
  bool deletions : 1 = true;
  bool fragments : 1 = false;
  bool progress_notify : 1 = false;  // Whether the watcher gets progress notifications.
  bool progress_due : 1 = false;     // Nothing was sent since the last notification.
  bool alone : 1 = false;            // A shared page failed, so read its next page separately.

  bool Covers(std::string_view key) const {
    return one_key ? key == range.first : range.Contains(key);
  }
  bool Wants(bool deletion) const { return deletion ? deletions : puts; }
};

// A list of watchers in order of insertion. A watcher is in at most one list.
class WatcherList {
 public:
  bool empty() const { return front_ == nullptr; }
  Watcher* front() const { return front_; }

  void PushBack(Watcher& watcher) {
    watcher.before = back_;
    watcher.after = nullptr;
    Watcher*& link = back_ == nullptr ? front_ : back_->after;
    link = &watcher;
    back_ = &watcher;
  }
  void Remove(Watcher& watcher) {
    Watcher*& forward_link = watcher.before == nullptr ? front_ : watcher.before->after;
    Watcher*& backward_link = watcher.after == nullptr ? back_ : watcher.after->before;
    forward_link = watcher.after;
    backward_link = watcher.before;
    watcher.before = watcher.after = nullptr;
  }

 private:
  Watcher* front_ = nullptr;
  Watcher* back_ = nullptr;
};

}  // namespace kv
