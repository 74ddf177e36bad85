// Writes the lines of the process's log that begin with "audit:": administrative calls and failed
// logins, each with the user and the address of the client. Thread-safe.
//
// A call that has changed something, or may have, always gets its line. Strangers can cause all
// other lines, so these have a rate limit. Texts from clients are escaped and shortened.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "base/log_limit.h"
#include "base/mutex.h"
#include "server/http/call_context.h"
#include "server/runtime/runtime.h"
#include "server/services/access.h"

namespace google::protobuf {
class Message;
}

namespace kv::api {

class AuditLog {
 public:
  explicit AuditLog(Runtime* runtime) : runtime_(runtime) {}  // `runtime` outlives it.

  // Says who has called the method, and for what purpose (access.h). Nothing: the request only
  // reads, and gets no line.
  static std::optional<std::string> Describe(const Call& call, const Method& method,
                                             const google::protobuf::Message& request);
  static void Started(const std::string& description);
  void Finished(const std::string& description, const absl::Status& status);

  // The caller lacks the login or the role for the method.
  void Refused(const Call& call, const Method& method, const absl::Status& status);
  void LoginFailed(const Call& call, std::string_view user, std::string_view reason);

  // Logs how many lines the rate limit has dropped, at most every ten seconds.
  void ReportDropped();

 private:
  struct Limit {
    std::string_view events;
    LogLimit rate{.interval = absl::Seconds(1), .burst = 10};
    absl::Duration next_report = absl::ZeroDuration();
    uint64_t dropped = 0;
  };
  bool Admit(Limit& limit);

  Runtime* const runtime_;
  Mutex mutex_;  // Guards both limits.
  Limit logins_{.events = "failed logins"};
  Limit calls_{.events = "failed calls"};
};

}  // namespace kv::api
