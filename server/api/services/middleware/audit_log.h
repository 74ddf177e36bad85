// The audit log, which has two destinations. Thread-safe, and never blocks on the disk.
//
//  - The process log gets a line that begins with "audit:" for each administrative change and
//    each failed authentication.
//  - The --audit-log file gets a JSON line for the same events, for every other call that requires
//    root, for each write, and for each read under an --audit-prefix.
//
// A call that may have changed something is always logged. Lines for rejected calls are short and
// rate-limited, because any client can cause them. Client strings are escaped and truncated.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/log_limit.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "server/api/services/middleware/access.h"
#include "server/api/services/middleware/operations.h"
#include "server/net/http/call_context.h"

namespace kv::api {

// The --audit-log file. Its functions are thread-safe and do not block.
struct AuditFile {
  // Writes a line with the time and these fields (log_json.h). Null if --audit-log is not set.
  std::function<void(std::string_view fields)> write = {};
  // Returns how many lines could not be written since startup.
  std::function<uint64_t()> lost_lines = [] { return uint64_t{0}; };
  std::vector<std::string> read_prefixes = {};
};

class AuditLog {
 public:
  AuditLog(Runtime* runtime, AuditFile file);  // `runtime` must outlive the log.

  // The parts of a call's audit lines that can be prepared before its result is known.
  struct Entry {
    std::string text;        // For the process log. Empty if the call is not logged there.
    std::string fields;      // JSON for --audit-log: the client, the method and the action.
    std::string keys;        // JSON for --audit-log: the keys that the call accesses.
    std::string first_keys;  // Logged instead of a long `keys` list if the call is rejected.
  };
  // Prepares the audit lines of a call for Finish. Returns null if the call is not audited.
  std::unique_ptr<Entry> Begin(const ClientName& client, const Method& method,
                               const google::protobuf::Message& request,
                               const Operations& operations) const;
  // The encoded response to a call, or the first message of a stream.
  struct Response {
    const google::protobuf::Descriptor* type = nullptr;  // Null if there is no message.
    std::string_view bytes = {};
    bool streams = false;
  };
  // Logs `entry` together with the call's result.
  void Finish(const Entry& entry, const absl::Status& status, const Response& response);

  // Logs a call that was rejected before its request was read, such as an unauthenticated one.
  void Rejected(const Call& call, const Method& method, const absl::Status& status);
  void LoginFailed(const Call& call, std::string_view user, std::string_view reason);
  // Logs a change that this leader has proposed because of --auth-users-file.
  void Declared(const std::string& action, const absl::Status& status);

  // Logs how many lines were rate-limited or could not be written, at most every ten seconds.
  void ReportDropped();
  // Fails if the file has lost lines in the last ten minutes.
  absl::Status CheckNoLinesLost() const;

 private:
  struct Limit {
    std::string_view events;
    LogLimit rate{.interval = absl::Seconds(1), .burst = 10};
    absl::Duration next_report = absl::ZeroDuration();
    uint64_t dropped = 0;
  };
  bool RateAllows(Limit& limit);
  bool IsAudited(const Operation& operation) const;
  void WriteRejection(const ClientName& client, std::string_view method,
                      const absl::Status& status);

  Runtime* const runtime_;
  const AuditFile file_;
  std::vector<KeyRange> read_ranges_;  // Constant after construction.

  mutable Mutex mutex_;  // Guards the fields below.
  Limit failed_logins_{.events = "failed login attempts"};
  Limit failed_calls_{.events = "failed calls"};
  Limit rejections_{.events = "rejections for --audit-log",
                    .rate = {.interval = absl::Milliseconds(10), .burst = 1000}};
  uint64_t lost_lines_ = 0;                             // The total that was last reported.
  absl::Duration lost_at_ = -absl::InfiniteDuration();  // When `lost_lines_` was last reported.
};

}  // namespace kv::api
