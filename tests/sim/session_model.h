// A reference model of client sessions (docs/design/exactly-once.md), which decides from the
// committed log alone which attempt of a write takes effect. All sessions belong to one user.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <map>

namespace kv::sim {

class SessionModel {
 public:
  // Call before the first session is opened.
  void SetCapacity(size_t capacity) { capacity_ = capacity; }

  // Applies the command at `index` that opens a session. The index becomes the session's ID.
  void Open(uint64_t index) {
    if (sessions_.size() == capacity_) {
      sessions_.erase(std::ranges::min_element(
          sessions_, {}, [](const auto& entry) { return entry.second.last_used; }));
    }
    sessions_[index] = {.last_used = index};
  }

  // Applies the attempt at `index`, and returns whether it is executed.
  bool Attempt(uint64_t session, uint64_t sequence, uint64_t index) {
    const auto found = sessions_.find(session);
    if (found == sessions_.end() || sequence <= found->second.sequence) return false;
    found->second = {.last_used = index, .sequence = sequence};
    return true;
  }

  bool Has(uint64_t session) const { return sessions_.contains(session); }

 private:
  struct Session {
    uint64_t last_used = 0;
    uint64_t sequence = 0;
  };

  size_t capacity_ = SIZE_MAX;
  std::map<uint64_t, Session> sessions_;
};

}  // namespace kv::sim
