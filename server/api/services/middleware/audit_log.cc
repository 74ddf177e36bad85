#include "server/api/services/middleware/audit_log.h"

#include <fmt/format.h>
#include <google/protobuf/message.h>
#include <spdlog/spdlog.h>

#include <algorithm>
#include <map>
#include <utility>

#include "absl/strings/str_replace.h"
#include "base/status.h"
#include "proto/etcd/rpc.pb.h"
#include "server/api/rpc/errors.h"
#include "server/api/services/middleware/log_json.h"

namespace kv::api {
namespace {

using google::protobuf::FieldDescriptor;

constexpr absl::Duration kDroppedReportInterval = absl::Seconds(10);
constexpr int kAuditListMax = 4;

std::string ClientAndMethod(const ClientName& client, const Method& method) {
  std::string user = "user " + QuoteForLog(client.user);
  if (client.user.empty()) user = "an unauthenticated client";
  return fmt::format("{} from {} called {}", user, client.address, method.full_name());
}

// Whether `status` shows that the call had no effect. "Permission denied" is matched by its
// message, because the lock and election services change its code to Unknown.
bool IsRejection(const absl::Status& status) {
  return absl::IsInvalidArgument(status) || absl::IsUnauthenticated(status) ||
         absl::IsResourceExhausted(status) || Message(status) == Error::kPermissionDenied.text;
}

std::string ResultFields(const absl::Status& status) {
  return fmt::format(R"(,"result":"{}"{})", absl::StatusCodeToString(status.code()),
                     status.ok() ? "" : BytesField("error", Message(status)));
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
      // Use the number, because GetEnum would allocate a permanent descriptor for an unknown value.
      const int number = values.GetEnumValue(message, field);
      const auto* known = field->enum_type()->FindValueByNumber(number);
      return known == nullptr ? fmt::to_string(number) : std::string(known->name());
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

// Maps each "{field}" placeholder in `purpose` to the value of that field, and adds it to `texts`.
// Also looks for the fields in nested messages.
void CollectFields(const google::protobuf::Message& message, std::string_view purpose,
                   std::map<std::string, std::string>& texts) {
  for (int i = 0; i < message.GetDescriptor()->field_count(); ++i) {
    const FieldDescriptor* field = message.GetDescriptor()->field(i);
    const std::string placeholder = "{" + std::string(field->name()) + "}";
    if (field->message_type() != nullptr && !field->is_repeated()) {
      CollectFields(message.GetReflection()->GetMessage(message, field), purpose, texts);
    } else if (purpose.find(placeholder) != std::string_view::npos) {
      texts[placeholder] = FieldText(message, field);
    }
  }
}

// Fills the request's values into the method's purpose (access.h). Empty if there is no purpose.
std::string PurposeOf(const Method& method, const google::protobuf::Message& request) {
  if (method.purpose().empty()) return {};
  // Listing the alarms changes nothing, so it is not audited.
  const auto* alarm = dynamic_cast<const etcdserverpb::AlarmRequest*>(&request);
  if (alarm != nullptr && alarm->action() == etcdserverpb::AlarmRequest::GET) return {};
  std::map<std::string, std::string> texts;
  CollectFields(request, method.purpose(), texts);
  return absl::StrReplaceAll(std::string(method.purpose()), texts);
}

}  // namespace

AuditLog::AuditLog(Runtime* runtime, AuditFile file) : runtime_(runtime), file_(std::move(file)) {
  for (const std::string& prefix : file_.read_prefixes) {
    read_ranges_.push_back(Operation{.key = prefix, .prefix = true}.range());
  }
}

bool AuditLog::IsAudited(const Operation& operation) const {
  if (operation.writes() || read_ranges_.empty()) return operation.writes();
  // A read is audited if its range overlaps an audited prefix.
  return std::ranges::any_of(read_ranges_, [read = operation.range()](const KeyRange& audited) {
    return audited.Contains(read.first) || read.Contains(audited.first);
  });
}

std::unique_ptr<AuditLog::Entry> AuditLog::Begin(const ClientName& client, const Method& method,
                                                 const google::protobuf::Message& request,
                                                 const Operations& operations) const {
  const bool for_file =
      file_.write && (method.need() == Need::kRoot ||
                      std::ranges::any_of(operations, std::bind_front(&AuditLog::IsAudited, this)));
  const std::string purpose = PurposeOf(method, request);
  if (purpose.empty() && !for_file) return nullptr;
  auto entry = std::make_unique<Entry>();
  if (!purpose.empty()) {
    entry->text = fmt::format("{} to {}", ClientAndMethod(client, method), purpose);
  }
  if (!file_.write) return entry;
  entry->fields = ClientFields(client, method.full_name());
  if (!purpose.empty()) entry->fields += BytesField("action", purpose);
  entry->keys = OperationsField(operations);
  if (operations.size() > kAuditListMax) {
    entry->first_keys =
        OperationsField(Operations(operations.begin(), operations.begin() + kAuditListMax)) +
        fmt::format(R"(,"omitted_keys":{})", operations.size() - kAuditListMax);
  }
  return entry;
}

void AuditLog::Finish(const Entry& entry, const absl::Status& status, const Response& response) {
  // Write to --audit-log first, then to the process log. In the file, only rejections are
  // rate-limited.
  if (!entry.fields.empty() && (!IsRejection(status) || RateAllows(rejections_))) {
    const bool shortened = IsRejection(status) && !entry.first_keys.empty();
    const bool has_message = status.ok() && response.type != nullptr;
    file_.write(entry.fields + (shortened ? entry.first_keys : entry.keys) + ResultFields(status) +
                (has_message ? ResponseFields(*response.type, response.bytes) : ""));
  }
  if (entry.text.empty()) return;
  if (status.ok())
    return spdlog::info("audit: {}: {}", entry.text, response.streams ? "started" : "done");
  if (status == ToStatus(ReplicaError::kUnknown)) {
    return spdlog::warn("audit: {}: timed out, and may have taken effect", entry.text);
  }
  if (RateAllows(failed_calls_)) {
    spdlog::warn("audit: {}: failed: {}", entry.text, QuoteForLog(Message(status)));
  }
}

void AuditLog::Rejected(const Call& call, const Method& method, const absl::Status& status) {
  WriteRejection(call.client(), method.full_name(), status);
  if ((method.need() != Need::kRoot && method.purpose().empty()) || !RateAllows(failed_calls_))
    return;
  spdlog::warn("audit: {}: rejected: {}", ClientAndMethod(call.client(), method), Message(status));
}

void AuditLog::LoginFailed(const Call& call, std::string_view user, std::string_view reason) {
  WriteRejection({call.address, call.port, user}, "Auth/Authenticate",
                 absl::UnauthenticatedError(std::string(reason)));
  if (!RateAllows(failed_logins_)) return;
  spdlog::warn("audit: authentication failed for user {} from {}: {}", QuoteForLog(user),
               call.address, reason);
}

void AuditLog::Declared(const std::string& action, const absl::Status& status) {
  Entry entry;
  entry.text = "the leader used --auth-users-file to " + action;
  if (file_.write) entry.fields = ClientFields({}, "DeclareUsers") + BytesField("action", action);
  entry.keys = OperationsField({});
  Finish(entry, status, {});
}

void AuditLog::WriteRejection(const ClientName& client, std::string_view method,
                              const absl::Status& status) {
  if (!file_.write || !RateAllows(rejections_)) return;
  file_.write(ClientFields(client, method) + OperationsField({}) + ResultFields(status));
}

absl::Status AuditLog::CheckNoLinesLost() const {
  const MutexLock lock(mutex_);
  if (runtime_->Uptime() > lost_at_ + absl::Minutes(10)) return absl::OkStatus();
  return DataLoss(
      "the audit log has lost lines ({} since startup); check whether the --audit-log disk is full "
      "or slow",
      lost_lines_);
}

bool AuditLog::RateAllows(Limit& limit) {
  ReportDropped();
  const absl::Duration now = runtime_->Uptime();
  const MutexLock lock(mutex_);
  if (limit.rate.Allow(now)) return true;
  ++limit.dropped;
  return false;
}

void AuditLog::ReportDropped() {
  const absl::Duration now = runtime_->Uptime();
  for (Limit* limit : {&failed_logins_, &failed_calls_, &rejections_}) {
    uint64_t dropped = 0;
    {
      const MutexLock lock(mutex_);
      if (limit->dropped == 0 || now < limit->next_report) continue;
      limit->next_report = now + kDroppedReportInterval;
      dropped = std::exchange(limit->dropped, 0);
    }
    spdlog::warn("audit: {} more {} were not logged because of the rate limit", dropped,
                 limit->events);
  }
  {
    const MutexLock lock(mutex_);
    if (file_.lost_lines() == lost_lines_ || now < lost_at_ + kDroppedReportInterval) return;
    lost_lines_ = file_.lost_lines();
    lost_at_ = now;
  }
  spdlog::error("{}", Message(CheckNoLinesLost()));
}

}  // namespace kv::api
