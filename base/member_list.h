// Parses --initial-cluster for both kvd and `kvctl snapshot restore`. Error messages only describe
// the problem; the caller adds the flag and its value.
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

// Parses name=URL,... and sorts the members by name. A member with several URLs repeats its name.
absl::Status ReadMemberList(std::string_view text, std::vector<ListedMember>& target);
// Parses a URL that must have a scheme. Port 0 is allowed.
absl::StatusOr<Url> ReadUrl(std::string_view text);
absl::Status CheckName(std::string_view name);

}  // namespace kv
