// The syntax of --initial-cluster, which kvd and `kvctl snapshot restore` both accept. Errors only
// say what is wrong; the caller adds the flag and its value.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "base/url.h"

namespace kv {

inline constexpr size_t kListedMembersMax = 15;  // All listed members become voters.

struct ListedMember {
  std::string name;
  std::vector<Url> peer_urls;  // The URLs are sorted.
  friend bool operator==(const ListedMember&, const ListedMember&) = default;
};

// Reads name=URL,... and sorts the members by name. A name is repeated for each of its URLs.
absl::Status ReadMemberList(std::string_view text, std::vector<ListedMember>& target);
// Reads a URL with a scheme. Port 0 is allowed.
absl::StatusOr<Url> ReadUrl(std::string_view text);
absl::Status CheckName(std::string_view name);

}  // namespace kv
