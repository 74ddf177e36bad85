// A tag is a status payload that gives a more specific reason than the error code. It may also have
// a subject, which names what the error is about. Check tags instead of matching on message text.
// Tags are preserved when the leader returns an error for a forwarded command, but are not sent to
// clients.
#pragma once

#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/strings/cord.h"
#include "base/status.h"

namespace kv {

struct StatusTag {
  const char* name;  // The name must be unique, and the same in all releases.

  absl::Status AddTo(absl::Status error, const std::string& subject = {}) const {
    error.SetPayload(name, absl::Cord(subject));
    return error;
  }
  bool IsOn(const absl::Status& status) const { return status.GetPayload(name).has_value(); }
  std::optional<std::string> SubjectOf(const absl::Status& status) const {
    const auto subject = status.GetPayload(name);
    return subject ? std::optional(std::string(*subject)) : std::nullopt;
  }
};

// Returns `error` with the tags of `cause` added.
inline absl::Status WithTagsOf(const absl::Status& cause, absl::Status error) {
  cause.ForEachPayload(
      [&](auto name, const absl::Cord& subject) { error.SetPayload(name, subject); });
  return error;
}

// Returns an error with the code and the tags of `cause`, and a new message.
template <typename... Args>
absl::Status Annotate(const absl::Status& cause, fmt::format_string<Args...> format,
                      Args&&... args) {
  return WithTagsOf(cause, MakeStatus(cause.code(), format, std::forward<Args>(args)...));
}

// The member rejected the request because it is temporarily unable to serve. The request had no
// effect, so the client can safely retry on another member.
inline constexpr StatusTag kTryAnotherMemberTag{"kvd/try-another-member"};

}  // namespace kv
