#include "base/flags/flags.h"

#include <fmt/format.h>

#include <set>

namespace kv::cli {

std::string UnderHeadings(const std::vector<std::pair<std::string_view, std::string>>& entries) {
  std::string page;
  std::set<std::string_view> printed;
  for (const auto& first : entries) {
    if (!printed.insert(first.first).second) continue;
    page += fmt::format("\n{}:\n", first.first);
    for (const auto& [heading, text] : entries) {
      if (heading == first.first) page += text;
    }
  }
  return page;
}

}  // namespace kv::cli
