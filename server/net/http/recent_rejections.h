// Records which limits have recently caused a client to be rejected, disconnected or delayed, so
// that `kvctl status` can report them.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/base/thread_annotations.h"
#include "absl/time/time.h"
#include "base/mutex.h"
#include "server/net/http/call_context.h"

namespace kv::api {

// Thread-safe. All times are values of Runtime::Uptime.
class RecentRejections {
 public:
  // How long a row is reported after its last event.
  static constexpr absl::Duration kKeep = absl::Minutes(5);
  static constexpr absl::Duration kLongWait = absl::Seconds(5);

  enum class Kind { kRejected, kDelayed };  // kDelayed: the client has waited for kLongWait.
  struct Row {
    Kind kind = Kind::kRejected;
    std::string limit;
    int64_t count = 0;
    // The remaining fields describe the most recent event.
    absl::Duration time;
    std::string address;
    std::string user;
  };

  // `limit` names the limit, such as "open files", and is displayed after "the limit for". It must
  // not contain text from a client.
  void Add(Kind kind, std::string_view limit, const ClientName& client, absl::Duration now) {
    const MutexLock lock(mutex_);
    Row& row = rows_[{kind, std::string(limit)}];
    const int64_t count = now - row.time < kKeep ? row.count + 1 : 1;
    row = {kind, std::string(limit),          count,
           now,  std::string(client.address), std::string(client.user)};
  }

  std::vector<Row> Recent(absl::Duration now) const {
    const MutexLock lock(mutex_);
    std::vector<Row> recent;
    for (const auto& [limit, row] : rows_) {
      if (now - row.time < kKeep) recent.push_back(row);
    }
    return recent;
  }

 private:
  mutable Mutex mutex_;
  std::map<std::pair<Kind, std::string>, Row> rows_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv::api
