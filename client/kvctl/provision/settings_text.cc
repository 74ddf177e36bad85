#include "client/kvctl/provision/settings_text.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <yaml-cpp/yaml.h>

#include <algorithm>
#include <vector>

#include "base/status.h"
#include "base/text.h"
#include "base/text_file.h"
#include "base/yaml.h"

namespace kv::kvctl {

std::string SettingLine(std::string_view name, const std::string& value) {
  return fmt::format("{}: {}\n", name, YAML::Dump(YAML::Node(value)));
}

absl::StatusOr<std::string> WithSetting(std::string_view file, std::string_view name,
                                        const std::optional<std::string>& value) {
  ASSIGN_OR_RETURN(std::string text, TextOfFile(file));
  ASSIGN_OR_RETURN(YamlNode root, LoadYaml(text));
  std::vector<YamlNode>& settings = root.items;
  const auto setting = std::ranges::find(settings, name, &YamlNode::key);
  if (setting == settings.end()) return text;
  absl::Status refusal = InvalidArgument(
      "line {}: cannot edit `{}`; write each setting as `name: value` on its own line",
      setting->line, name);

  // The setting ends before the comments and empty lines that lead up to the next one.
  std::vector<std::string> lines = Split(text, '\n');
  const auto first = lines.begin() + setting->line - 1;
  auto end = setting + 1 == settings.end() ? lines.end() : lines.begin() + setting[1].line - 1;
  if (end <= first) return refusal;
  while (end > first + 1 && (Trim(end[-1]).empty() || Trim(end[-1]).starts_with('#'))) --end;
  if (value) {
    *first =
        first->substr(0, first->find_first_not_of(' ')).append(Trim(SettingLine(name, *value)));
    lines.erase(first + 1, end);
    setting->text = *value;
  } else {
    lines.erase(first, end);
    settings.erase(setting);
  }
  text = fmt::to_string(fmt::join(lines, "\n"));

  const absl::StatusOr<YamlNode> edited = LoadYaml(text);
  const auto same = [](const YamlNode& a, const YamlNode& b) {
    return a.key == b.key && a.text == b.text;
  };
  if (!edited.ok() || !std::ranges::equal(edited->items, settings, same)) return refusal;
  return text;
}

}  // namespace kv::kvctl
