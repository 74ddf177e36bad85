#include "base/flags/flags.h"

#include <fmt/format.h>

#include <set>

namespace kv::cli {

std::string UnderHeadings(const std::vector<std::pair<std::string_view, std::string>>& entries) {
  std::string page;
  std::set<std::string_view> printed;
  for (const auto& entry : entries) {
    const std::string_view group = entry.first;
    const bool is_new = printed.insert(group).second;
    if (!is_new) continue;
    page += fmt::format("\n{}:\n", group);
    for (const auto& [heading, text] : entries) {
      if (heading == group) page += text;
    }
  }
  return page;
}

}  // namespace kv::cli
