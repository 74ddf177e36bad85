// Helpers for creating and propagating absl::Status. Messages are formatted with fmt, because
// Debian's Abseil has its own string_view type and absl::StrCat doesn't accept std::string_view.
#pragma once

#include <fmt/format.h>

#include <string>
#include <string_view>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace kv {

template <typename... Args>
absl::Status MakeStatus(absl::StatusCode code, fmt::format_string<Args...> format, Args&&... args) {
  return absl::Status(code, fmt::format(format, std::forward<Args>(args)...));
}

// Defines a function such as NotFound(), which creates an error with the given code from a message,
// or from a format string and its arguments.
#define KV_DEFINE_ERROR(name, code)                                       \
  inline absl::Status name(std::string_view message) {                    \
    return {absl::StatusCode::code, {message.data(), message.size()}};    \
  }                                                                       \
  template <typename... Args>                                             \
    requires(sizeof...(Args) > 0)                                         \
  absl::Status name(fmt::format_string<Args...> format, Args&&... args) { \
    return name(fmt::format(format, std::forward<Args>(args)...));        \
  }
KV_DEFINE_ERROR(Aborted, kAborted)
KV_DEFINE_ERROR(AlreadyExists, kAlreadyExists)
KV_DEFINE_ERROR(DataLoss, kDataLoss)
KV_DEFINE_ERROR(FailedPrecondition, kFailedPrecondition)
KV_DEFINE_ERROR(InternalError, kInternal)
KV_DEFINE_ERROR(InvalidArgument, kInvalidArgument)
KV_DEFINE_ERROR(NotFound, kNotFound)
KV_DEFINE_ERROR(OutOfRange, kOutOfRange)
KV_DEFINE_ERROR(PermissionDenied, kPermissionDenied)
KV_DEFINE_ERROR(ResourceExhausted, kResourceExhausted)
KV_DEFINE_ERROR(Unavailable, kUnavailable)
KV_DEFINE_ERROR(Unimplemented, kUnimplemented)
KV_DEFINE_ERROR(UnknownError, kUnknown)
#undef KV_DEFINE_ERROR

inline std::string_view Message(const absl::Status& status) {
  return {status.message().data(), status.message().size()};
}

// Formats a status for logs and tests, for example "NOT_FOUND: no such key".
inline std::string Describe(const absl::Status& status) {
  if (status.ok()) return "OK";
  return absl::StatusCodeToString(status.code()) + ": " + std::string(Message(status));
}

}  // namespace kv

#define RETURN_IF_ERROR(expression)                                               \
  do {                                                                            \
    if (absl::Status kv_status = (expression); !kv_status.ok()) return kv_status; \
  } while (false)

#define KV_STATUS_CONCAT_INNER(a, b) a##b
#define KV_STATUS_CONCAT(a, b) KV_STATUS_CONCAT_INNER(a, b)
#define ASSIGN_OR_RETURN(target, expression) \
  ASSIGN_OR_RETURN_IMPL(KV_STATUS_CONCAT(kv_statusor_, __LINE__), target, expression)
#define ASSIGN_OR_RETURN_IMPL(statusor, target, expression) \
  auto statusor = (expression);                             \
  if (!statusor.ok()) return statusor.status();             \
  target = *std::move(statusor)
