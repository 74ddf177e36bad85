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

// The limit is low because all members in --initial-cluster become voters.
inline constexpr size_t kListedMembersMax = 15;

struct ListedMember {
  std::string name;
  std::vector<Url> peer_urls;  // The URLs are sorted.
  friend bool operator==(const ListedMember&, const ListedMember&) = default;
};

// Parses name=URL,... into `target`, sorted by name. A member with several URLs appears in `text`
// once for each URL.
absl::Status ReadMemberList(std::string_view text, std::vector<ListedMember>& target);
// Parses a URL that must have a scheme. Port 0 is allowed.
absl::StatusOr<Url> ReadUrl(std::string_view text);
// Fails if `name` is not a valid member name.
absl::Status CheckName(std::string_view name);

}  // namespace kv
