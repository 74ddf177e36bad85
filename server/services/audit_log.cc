#include "server/services/audit_log.h"

#include <fmt/format.h>
#include <google/protobuf/message.h>
#include <spdlog/spdlog.h>

#include <algorithm>
#include <map>
#include <utility>

#include "absl/strings/str_replace.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/rpc/errors.h"

namespace kv::api {
namespace {

using google::protobuf::FieldDescriptor;

constexpr absl::Duration kDroppedReportInterval = absl::Seconds(10);
constexpr int kAuditListMax = 4;

std::string CallerAndMethod(const Call& call, const Method& method) {
  std::string user = "user " + QuoteForLog(call.login.user);
  if (call.login.user.empty()) user = "a client without a valid login";
  return fmt::format("{} from {} called {}/{}", user, call.address, method.service(),
                     method.name());
}

std::string FieldText(const google::protobuf::Message& message, const FieldDescriptor* field) {
  const google::protobuf::Reflection& values = *message.GetReflection();
  switch (field->cpp_type()) {
    case FieldDescriptor::CPPTYPE_UINT64:  // The id of a member or a cluster.
      return fmt::format("{:x}", values.GetUInt64(message, field));
    case FieldDescriptor::CPPTYPE_INT64:
      return fmt::to_string(values.GetInt64(message, field));
    case FieldDescriptor::CPPTYPE_BOOL:
      return fmt::to_string(values.GetBool(message, field));
    case FieldDescriptor::CPPTYPE_ENUM: {
      // By number, because protobuf would keep a descriptor for each unknown value for ever.
      const int number = values.GetEnumValue(message, field);
      const auto* known = field->enum_type()->FindValueByNumber(number);
      return known == nullptr ? fmt::to_string(number) : known->name();
    }
    case FieldDescriptor::CPPTYPE_STRING:
      break;
    default:
      return {};
  }
  if (!field->is_repeated()) return QuoteForLog(values.GetString(message, field));
  const int size = values.FieldSize(message, field);
  std::string list;
  for (int i = 0; i < std::min(size, kAuditListMax); ++i) {
    list += (i == 0 ? "" : ", ") + QuoteForLog(values.GetRepeatedString(message, field, i));
  }
  return fmt::format("[{}{}]", list, size > kAuditListMax ? ", ..." : "");
}

// Adds the text for each placeholder "{field}" of `purpose`, also from nested messages.
void CollectFields(const google::protobuf::Message& message, std::string_view purpose,
                   std::map<std::string, std::string>& texts) {
  for (int i = 0; i < message.GetDescriptor()->field_count(); ++i) {
    const FieldDescriptor* field = message.GetDescriptor()->field(i);
    const std::string placeholder = "{" + field->name() + "}";
    if (field->message_type() != nullptr && !field->is_repeated()) {
      CollectFields(message.GetReflection()->GetMessage(message, field), purpose, texts);
    } else if (purpose.find(placeholder) != std::string_view::npos) {
      texts[placeholder] = FieldText(message, field);
    }
  }
}

}  // namespace

std::optional<std::string> AuditLog::Describe(const Call& call, const Method& method,
                                              const google::protobuf::Message& request) {
  const auto* alarm = dynamic_cast<const etcdserverpb::AlarmRequest*>(&request);
  if (alarm != nullptr && alarm->action() == etcdserverpb::AlarmRequest::GET) return std::nullopt;
  std::map<std::string, std::string> texts;
  CollectFields(request, method.purpose(), texts);
  return fmt::format("{} to {}", CallerAndMethod(call, method),
                     absl::StrReplaceAll(std::string(method.purpose()), texts));
}

void AuditLog::Started(const std::string& description) {
  spdlog::info("audit: {}: started", description);
}

void AuditLog::Finished(const std::string& description, const absl::Status& status) {
  if (status.ok()) return spdlog::info("audit: {}: done", description);
  if (status == ToStatus(ReplicaError::kUnknown)) {
    return spdlog::warn("audit: {}: timed out, and may have taken effect", description);
  }
  if (Admit(calls_))
    spdlog::warn("audit: {}: failed: {}", description, QuoteForLog(Message(status)));
}

void AuditLog::Refused(const Call& call, const Method& method, const absl::Status& status) {
  if (!Admit(calls_)) return;
  spdlog::warn("audit: {}: refused: {}", CallerAndMethod(call, method), Message(status));
}

void AuditLog::LoginFailed(const Call& call, std::string_view user, std::string_view reason) {
  if (!Admit(logins_)) return;
  spdlog::warn("audit: the login of user {} from {} failed: {}", QuoteForLog(user), call.address,
               reason);
}

bool AuditLog::Admit(Limit& limit) {
  ReportDropped();
  const absl::Duration now = runtime_->Uptime();
  const MutexLock lock(mutex_);
  if (limit.rate.Allow(now)) return true;
  ++limit.dropped;
  return false;
}

void AuditLog::ReportDropped() {
  const absl::Duration now = runtime_->Uptime();
  for (Limit* limit : {&logins_, &calls_}) {
    uint64_t dropped = 0;
    {
      const MutexLock lock(mutex_);
      if (limit->dropped == 0 || now < limit->next_report) continue;
      limit->next_report = now + kDroppedReportInterval;
      dropped = std::exchange(limit->dropped, 0);
    }
    spdlog::warn("audit: further {} that were not logged because of the rate limit: {}",
                 limit->events, dropped);
  }
}

}  // namespace kv::api
