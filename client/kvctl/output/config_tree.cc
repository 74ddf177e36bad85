#include "client/kvctl/output/config_tree.h"

#include <algorithm>
#include <utility>

#include "absl/strings/ascii.h"
#include "base/quoting.h"
#include "base/status.h"
#include "base/text.h"
#include "base/yaml.h"
#include "client/kvctl/output/go_text.h"
#include "client/kvctl/output/json_lines.h"

namespace kv::kvctl {
namespace {

// Each key repeats the names of its parents, so a small file can describe a lot of data.
constexpr size_t kFlattenedBytesMax = 4 * kConfigTreeBytesMax;
constexpr size_t kWrittenLevelsMax = 32;    // Deeper keys get names with slashes.
constexpr size_t kYamlNameBytesMax = 1000;  // YAML allows 1,024 characters before the colon.

bool HasEmptySegment(std::string_view path) {
  return path.empty() || path.starts_with('/') || path.ends_with('/') ||
         path.find("//") != path.npos;
}

// Adds the values below `map` to `tree`, and their sizes to `bytes`.
absl::Status FlattenInto(ConfigTree& tree, size_t& bytes, YamlNode& map, const std::string& path) {
  for (YamlNode& entry : map.items) {
    const std::string key = path + entry.key;
    bytes += key.size() + entry.text.size();
    if (bytes > kFlattenedBytesMax) {
      return InvalidArgument("line {}: the keys and values add up to more than {} MiB", entry.line,
                             kFlattenedBytesMax >> 20);
    }
    if (HasEmptySegment(entry.key)) {
      return InvalidArgument(
          "line {}: the name {} would give the key {} an empty path segment; names are relative "
          "to the prefix, and kvctl puts a slash between them",
          entry.line, GoQuoted(entry.key), GoQuoted(key));
    }
    if (entry.IsList()) {
      return InvalidArgument(
          "line {}: {} is a list; quote it to store it as text, or use a mapping for separate keys",
          entry.line, GoQuoted(key));
    }
    if (entry.IsMap()) {
      RETURN_IF_ERROR(FlattenInto(tree, bytes, entry, key + "/"));
      continue;
    }
    if (entry.is_swallowed) {
      return InvalidArgument(
          "line {}: {} would be empty, because YAML takes text that begins with #, &, >, |, ! or "
          "{{ "
          "for syntax; quote the value, or write \"\" for an empty one",
          entry.line, GoQuoted(key));
    }
    const auto [first, is_new] = tree.emplace(key, ConfigValue{std::move(entry.text), entry.line});
    if (!is_new) {
      return InvalidArgument("line {}: duplicate key {}, which is also on line {}", entry.line,
                             GoQuoted(key), first->second.line);
    }
  }
  return absl::OkStatus();
}

// Whether a character is invisible, or a YAML parser would drop it or take it for a line break.
bool MustBeEscaped(std::string_view character, uint32_t point) {
  if (point < 0xa0) return point < ' ' || point >= 0x7f;
  if (point == 0x2028 || point == 0x2029 || point == 0xfeff) return true;
  return point == 0xfffe || point == 0xffff ||
         (point < 0xffff && EscapeForTerminal(character) != character);
}

// Quotes valid UTF-8 with the escapes that YAML and JSON have in common.
std::string DoubleQuoted(std::string_view text) {
  std::string quoted = "\"";
  while (!text.empty()) {
    const Rune rune = FirstRune(text);
    const std::string_view character = text.substr(0, rune.bytes);
    text.remove_prefix(rune.bytes);
    if (const size_t at = std::string_view("\"\\\n\r\t").find(character); at != character.npos) {
      quoted += {'\\', "\"\\nrt"[at]};
    } else if (MustBeEscaped(character, rune.point)) {
      quoted += fmt::format("\\u{:04x}", rune.point);
    } else {
      quoted += character;
    }
  }
  return quoted + '"';
}

bool HasEscapedCharacter(std::string_view text, std::string_view except = "") {
  for (Rune rune; !text.empty(); text.remove_prefix(rune.bytes)) {
    rune = FirstRune(text);
    if (except.find(text[0]) != except.npos) continue;
    if (MustBeEscaped(text.substr(0, rune.bytes), rune.point)) return true;
  }
  return false;
}

// Whether the text needs no quotes. Text such as no, 010 and 1.10 gets them although kvctl would
// read it back, because other YAML tools would rewrite it.
bool CanBePlain(std::string_view text) {
  if (text.empty() || BeginsWithUnicodeSpace(text)) return false;
  if (text == "true" || text == "false") return true;
  if (const auto number = ParseNumber<int32_t>(text)) return std::to_string(*number) == text;
  for (const char* word : {"true", "false", "null", "yes", "no", "on", "off", "y", "n"}) {
    if (text.size() <= 5 && absl::AsciiStrToLower(std::string(text)) == word) return false;
  }
  const auto first = static_cast<unsigned char>(text[0]);
  if (!absl::ascii_isalpha(first) && first != '/' && first != '_' && first < 0x80) return false;
  return !text.ends_with(' ') && !text.ends_with(':') && text.find(": ") == text.npos &&
         text.find(" #") == text.npos && !HasEscapedCharacter(text);
}

// Whether the text can be a literal block that survives an editor that trims white space.
bool CanBeBlock(std::string_view text) {
  constexpr std::string_view kSpace = " \t\n";
  if (text.find('\n') == text.npos || kSpace.find(text.front()) != kSpace.npos) return false;
  if (text.ends_with('\n')) text.remove_suffix(1);
  return kSpace.find(text.back()) == kSpace.npos && text.find(" \n") == text.npos &&
         text.find("\t\n") == text.npos && !HasEscapedCharacter(text, "\t\n");
}

absl::Status CannotRepresent(std::string_view key, std::string_view reason) {
  return InvalidArgument("key {} {}", GoQuoted(key), reason);
}

class ConfigTreeWriter {
 public:
  ConfigTreeWriter(const ConfigTree& tree, bool as_json)
      : tree_(tree), as_json_(as_json), next_(tree.begin()) {}

  absl::StatusOr<std::string> Write(std::string_view prefix) && {
    if (tree_.empty()) return "{}\n";
    RETURN_IF_ERROR(WriteMap(prefix, as_json_ ? 1 : 0));
    if (as_json_) return std::move(text_) + "\n";
    return text_.substr(1) + "\n";  // Each entry begins with a line break.
  }

 private:
  // Writes the next keys, as long as they begin with `path`.
  absl::Status WriteMap(std::string_view path, size_t level) {
    if (as_json_) text_ += '{';
    for (bool first = true; next_ != tree_.end() && next_->first.starts_with(path); first = false) {
      const std::string_view key = next_->first;
      size_t slash = key.find('/', path.size());
      // A name can't have both a value and a mapping, so the keys below it stay flat.
      if (level >= kWrittenLevelsMax || tree_.contains(key.substr(0, slash))) slash = key.npos;
      const std::string name = Scalar(key.substr(0, slash).substr(path.size()));
      if (name.size() > kYamlNameBytesMax) {
        return CannotRepresent(key, "has a name that is too long for YAML");
      }
      if (as_json_ && !first) text_ += ',';
      StartLine(level);
      text_ += name + ":";
      if (slash == key.npos) {
        WriteValue((next_++)->second.text, level);
        continue;
      }
      if (as_json_) text_ += ' ';
      RETURN_IF_ERROR(WriteMap(key.substr(0, slash + 1), level + 1));
    }
    if (as_json_) {
      StartLine(level - 1);
      text_ += '}';
    }
    return absl::OkStatus();
  }

  void WriteValue(std::string_view value, size_t level) {
    if (as_json_ || !CanBeBlock(value)) {
      text_ += " " + Scalar(value);
      return;
    }
    text_ += value.ends_with('\n') ? " |" : " |-";
    if (value.ends_with('\n')) value.remove_suffix(1);
    for (const std::string& line : Split(value, '\n')) {
      StartLine(line.empty() ? 0 : level + 1);
      text_ += line;
    }
  }

  std::string Scalar(std::string_view text) const {
    return !as_json_ && CanBePlain(text) ? std::string(text) : DoubleQuoted(text);
  }
  void StartLine(size_t level) { text_.append("\n").append(2 * level, ' '); }

  const ConfigTree& tree_;
  const bool as_json_;
  ConfigTree::const_iterator next_;
  std::string text_;
};

}  // namespace

absl::Status CheckTreePrefix(std::string_view prefix) {
  if (prefix.ends_with('/')) return absl::OkStatus();
  return InvalidArgument("--tree needs a prefix that ends in a slash, such as /app/, but got {}{}",
                         GoQuoted(prefix),
                         prefix.ends_with('*') ? "; `*` is not a wildcard here" : "");
}

absl::StatusOr<ConfigTree> ParseConfigTree(std::string_view bytes, const std::string& prefix) {
  absl::StatusOr<YamlNode> root = LoadYaml(bytes, kConfigTreeBytesMax);
  // An export of a single key is also a valid mapping.
  const absl::StatusOr<ImportedPair> line = ParseLine(bytes.substr(0, bytes.find('\n')));
  if (line.ok() && (line->mod_revision != 0 || !root.ok())) {
    return InvalidArgument("line 1: this is in the JSON lines format; import it without --tree");
  }
  RETURN_IF_ERROR(root.status());
  if (!root->IsMap() && !(root->IsNull() && root->text.empty())) {
    return InvalidArgument("line {}: expected a mapping, with entries such as \"name: value\"",
                           root->line);
  }
  ConfigTree tree;
  size_t flattened_bytes = 0;
  RETURN_IF_ERROR(FlattenInto(tree, flattened_bytes, *root, prefix));
  return tree;
}

absl::StatusOr<std::string> FormatConfigTree(const ConfigTree& tree, const std::string& prefix,
                                             bool as_json) {
  for (const auto& [key, value] : tree) {
    const std::string_view path = std::string_view(key).substr(prefix.size());
    if (HasEmptySegment(path)) return CannotRepresent(key, "has an empty path segment");
    if (Utf8Bytes(path) < path.size()) return CannotRepresent(key, "is not UTF-8 text");
    if (Utf8Bytes(value.text) < value.text.size()) {
      return CannotRepresent(key, "has a value that is not UTF-8 text");
    }
  }
  ASSIGN_OR_RETURN(std::string text, ConfigTreeWriter(tree, as_json).Write(prefix));
  // Versions of yaml-cpp differ, so check the text against the one that will read it.
  const absl::StatusOr<ConfigTree> reread = ParseConfigTree(text, prefix);
  if (!reread.ok()) return InvalidArgument("the output {}", Message(reread.status()));
  for (const auto& [key, value] : tree) {
    const auto found = reread->find(key);
    if (found == reread->end() || found->second.text != value.text) {
      return CannotRepresent(key, "would change when it is imported");
    }
  }
  return text;
}

}  // namespace kv::kvctl
