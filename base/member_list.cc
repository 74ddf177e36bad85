#include "base/member_list.h"

#include <algorithm>
#include <map>

#include "base/status.h"
#include "base/text.h"

namespace kv {

absl::Status ReadMemberList(std::string_view text, std::vector<ListedMember>& target) {
  std::map<std::string, std::vector<Url>> listed;
  std::map<Url, std::string> owners;
  for (const std::string_view entry : SplitAtCommas(text)) {
    const size_t equals = entry.find('=');
    if (equals == std::string_view::npos) {
      return InvalidArgument("\"{}\" must be name=http://host:port; separate members with commas",
                             entry);
    }
    const std::string name(entry.substr(0, equals));
    if (absl::Status status = CheckName(name); !status.ok()) {
      return InvalidArgument("the name \"{}\" {}", name, Message(status));
    }
    ASSIGN_OR_RETURN(const Url url, ReadUrl(Trim(entry.substr(equals + 1))));
    // A URL that is repeated for the same member is ignored, but two members cannot share one.
    const auto [owner, added] = owners.emplace(url, name);
    if (owner->second != name) {
      return InvalidArgument("{} is listed for both \"{}\" and \"{}\"; use different URLs",
                             url.Text(), owner->second, name);
    }
    if (added) listed[name].push_back(url);
  }
  if (listed.empty()) return absl::InvalidArgumentError("must list at least one member");
  if (listed.size() > kListedMembersMax) {
    return InvalidArgument("must list at most {} members; add others later", kListedMembersMax);
  }
  target.clear();
  for (auto& [name, urls] : listed) {
    std::ranges::sort(urls);
    target.push_back({.name = name, .peer_urls = urls});
  }
  return absl::OkStatus();
}

absl::StatusOr<Url> ReadUrl(std::string_view text) {
  absl::StatusOr<Url> url = ParseUrlOrSocket(text, /*port_min=*/0);
  if (url.ok() && url->scheme != Url::Scheme::kNone) return url;
  const std::string_view what = url.ok() ? "is not an http URL" : Message(url.status());
  return InvalidArgument("\"{}\" {}; expected http://host:port", text, what);
}

absl::Status CheckName(std::string_view name) {
  constexpr size_t kNameBytesMax = 255;
  const bool good =
      !name.empty() && name.size() <= kNameBytesMax && Utf8Bytes(name) == name.size() &&
      std::ranges::none_of(
          name, [](unsigned char c) { return c < ' ' || c == 0x7f || c == ',' || c == '='; });
  if (good) return absl::OkStatus();
  return InvalidArgument("must be 1 to {} bytes of printable UTF-8 without commas or equals signs",
                         kNameBytesMax);
}

}  // namespace kv
