#include "base/yaml.h"

#include <yaml-cpp/eventhandler.h>
#include <yaml-cpp/exceptions.h>
#include <yaml-cpp/parser.h>

#include <algorithm>
#include <cstdint>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <sstream>
#include <utility>

#include "base/log_limit.h"
#include "base/status.h"
#include "base/text.h"
#include "base/text_file.h"

namespace kv {
namespace {

constexpr size_t kDepthMax = 64;
constexpr size_t kCopiedBytesMax = size_t{32} << 20;  // For all anchors and aliases together.
constexpr size_t kOpenBracketsMax = 100'000;

// JSON writes a character beyond U+FFFF as two escapes, which yaml-cpp rejects, so this replaces
// them by YAML's single escape. Only in JSON is every backslash known to begin an escape.
std::string WithoutSurrogatePairs(std::string text) {
  const bool may_have_pairs = text.find("\\ud") != text.npos || text.find("\\uD") != text.npos;
  if (!may_have_pairs || !nlohmann::json::accept(text)) return text;
  std::string result;
  for (std::string_view rest = text; !rest.empty();) {
    const auto unit = [rest](size_t at) {
      return ParseNumber<uint32_t>(rest.substr(at, 4), 16).value_or(0);
    };
    size_t length = rest[0] == '\\' ? 2 : 1;
    if (rest.starts_with("\\u") && (unit(2) & 0xfc00) == 0xd800) {
      result += fmt::format("\\U{:08x}", 0x10000 + ((unit(2) & 0x3ff) << 10) + (unit(8) & 0x3ff));
      length = 12;
    } else {
      result += rest.substr(0, length);
    }
    rest.remove_prefix(length);
  }
  return result;
}

// yaml-cpp turns the escapes \N and \_ into Latin-1 bytes. The input itself is valid UTF-8.
std::string WithEscapesInUtf8(std::string_view text) {
  std::string result;
  for (size_t valid = Utf8Bytes(text); valid < text.size(); valid = Utf8Bytes(text)) {
    result.append(text.substr(0, valid)).append("\xc2").push_back(text[valid]);
    text.remove_prefix(valid + 1);
  }
  return result.append(text);
}

// yaml-cpp scans nested brackets to their end before it reports the first one, and needs hundreds
// of bytes for each.
bool HasTooManyOpenBrackets(std::string_view text) {
  size_t open = 0;
  for (const char byte : text) {
    if ((byte == '[' || byte == '{') && ++open > kOpenBracketsMax) return true;
    if ((byte == ']' || byte == '}') && open > 0) --open;
  }
  return false;
}

// yaml-cpp reports a null without its spelling. For an omitted value, it reports the position of
// whatever follows, which may be a key named null.
std::string_view SpellingOfNull(std::string_view source, bool is_key) {
  const auto skip = [&source](size_t bytes) {
    source.remove_prefix(std::min(bytes, source.size()));
  };
  if (source.starts_with('&')) {
    skip(source.find_first_of(" \t\n,]}"));
    skip(source.find_first_not_of(" \t\n"));
  }
  for (const std::string_view word : {"~", "null", "Null", "NULL"}) {
    if (!source.starts_with(word)) continue;
    if (is_key) return word;
    skip(word.size());
    const size_t next = source.find_first_not_of(" \t");
    if (next == source.npos) return word;
    const bool ends = std::string_view("\n,]}").find(source[next]) != source.npos;
    return ends || (next > 0 && source[next] == '#') ? word : "";
  }
  return "";
}

// Given the source from the start of a key without a value, returns whether the key lacks its
// colon, or is followed by a comment that looks like a value.
bool HidesValue(std::string_view source, std::string_view key) {
  const auto skip = [&source](std::string_view characters) {
    source.remove_prefix(std::min(source.find_first_not_of(characters), source.size()));
  };
  skip("\"'");
  if (!source.starts_with(key)) return false;  // The key has escapes or an anchor.
  source.remove_prefix(key.size());
  skip("\"' \t");
  if (!source.starts_with(':')) return true;
  skip(": \t");
  if (!source.starts_with('#')) return false;
  skip("#");
  return source.find_first_not_of(" \t\n") == 0;
}

// yaml-cpp takes every line that begins with % for a directive, and drops those it doesn't know.
absl::Status CheckDirectives(std::string_view text) {
  const size_t last_start = text.rfind("\n---");
  for (size_t at = text.find('%'); at != text.npos; at = text.find('%', at + 1)) {
    if (at > 0 && text[at - 1] != '\n') continue;
    const bool is_known =
        text.substr(at).starts_with("%YAML ") || text.substr(at).starts_with("%TAG ");
    if (is_known && last_start != text.npos && at < last_start) continue;
    return InvalidArgument(
        "line {}: not a known YAML directive; quote a key that begins with \"%\"",
        std::ranges::count(text.substr(0, at), '\n') + 1);
  }
  return absl::OkStatus();
}

// Whether the line of the error is indented with a tab, outside of brackets, which allow that.
bool IsCausedByTab(const YAML::Exception& error, std::string_view text) {
  if (error.msg == YAML::ErrorMsg::TAB_IN_INDENTATION) return true;
  if (error.msg != YAML::ErrorMsg::MAP_VALUE && error.msg != YAML::ErrorMsg::BLOCK_ENTRY &&
      error.msg != YAML::ErrorMsg::END_OF_MAP) {
    return false;
  }
  text.remove_prefix(text.substr(0, static_cast<size_t>(error.mark.pos)).rfind('\n') + 1);
  const size_t first = text.find_first_not_of(' ');
  return first != text.npos && text[first] == '\t';
}

// Builds the tree from the parser's events. YAML::Load would hide duplicate keys, tags and further
// documents.
class TreeBuilder : public YAML::EventHandler {
 public:
  explicit TreeBuilder(std::string_view source) : source_(source) {}

  const absl::Status& status() const { return status_; }
  int last_line() const { return last_line_; }
  YamlNode TakeRoot() { return std::move(root_).value_or(YamlNode()); }

  void OnDocumentStart(const YAML::Mark& mark) override {
    // At a stray comma, the parser would report empty documents forever.
    if (mark.pos == document_.pos) Fail(mark.line + 1, "not valid YAML: unexpected character");
    document_ = mark;
    anchors_.clear();
  }
  void OnDocumentEnd() override {}

  void OnNull(const YAML::Mark& mark, YAML::anchor_t anchor) override {
    const bool in_map = !open_.empty() && open_.back().value.node.IsMap();
    const bool is_key = in_map && !open_.back().key;
    if (in_map && !is_key && mark.pos == open_.back().key->position) {
      Fail(mark.line + 1, "must have the form \"key: value\", with a space after the colon");
    }
    const std::string_view text = SpellingOfNull(From(mark.pos), is_key);
    if (open_.empty() && text.empty()) return;  // An empty document.
    Value value = Begin(mark, YamlNode::Kind::kNull, "?", std::string(text));
    if (in_map && text.empty() && open_.back().key) {
      const Value& key = *open_.back().key;
      value.node.is_swallowed =
          anchor != YAML::NullAnchor || HidesValue(From(key.position), key.node.text);
    }
    Add(std::move(value), anchor);
  }

  void OnScalar(const YAML::Mark& mark, const std::string& tag, YAML::anchor_t anchor,
                const std::string& text) override {
    Value value = Begin(mark, YamlNode::Kind::kScalar, tag, WithEscapesInUtf8(text));
    value.is_merge_key = tag == "?" && text == "<<";
    const std::string_view source = From(mark.pos);
    value.node.is_swallowed = text.empty() && (source.starts_with('>') || source.starts_with('|') ||
                                               (source.starts_with('!') && tag == "!"));
    const bool is_key = !open_.empty() && open_.back().value.node.IsMap() && !open_.back().key;
    if (is_key && BeginsWithUnicodeSpace(source)) {
      Fail(mark.line + 1,
           "is indented with a no-break or other special space; use ordinary spaces, or quote the "
           "key");
    }
    Add(std::move(value), anchor);
  }

  void OnAlias(const YAML::Mark& mark, YAML::anchor_t anchor) override {
    const auto found = anchors_.find(anchor);
    if (found == anchors_.end()) return Fail(mark.line + 1, "an alias refers to its own parent");
    if (!MayCopy(found->second, mark.line + 1)) return;
    Value value = found->second;
    value.node.line = mark.line + 1;
    value.position = mark.pos;
    Add(std::move(value), YAML::NullAnchor);
  }

  void OnSequenceStart(const YAML::Mark& mark, const std::string& tag, YAML::anchor_t anchor,
                       YAML::EmitterStyle::value /*style*/) override {
    Open(Begin(mark, YamlNode::Kind::kList, tag, ""), anchor);
  }
  void OnSequenceEnd() override { Close(); }
  void OnMapStart(const YAML::Mark& mark, const std::string& tag, YAML::anchor_t anchor,
                  YAML::EmitterStyle::value /*style*/) override {
    Open(Begin(mark, YamlNode::Kind::kMap, tag, ""), anchor);
  }
  void OnMapEnd() override { Close(); }

 private:
  struct Value {
    YamlNode node;
    int position = 0;
    size_t bytes = 0;   // The memory that a copy needs.
    size_t height = 0;  // The levels of lists and maps in it.
    bool is_merge_key = false;
  };
  // A list or map whose end has not been read yet.
  struct Collection {
    Value value;
    YAML::anchor_t anchor = YAML::NullAnchor;
    std::optional<Value> key;  // The key that waits for its value.
    std::map<std::string, int> key_lines;
    std::vector<YamlNode> merged;  // The entries of the maps that << names.
  };

  void Fail(int line, std::string_view cause) {
    status_.Update(InvalidArgument("line {}: {}", line, cause));
  }

  std::string_view From(int position) const {
    return source_.substr(std::min(static_cast<size_t>(position), source_.size()));
  }

  Value Begin(const YAML::Mark& mark, YamlNode::Kind kind, std::string_view tag, std::string text) {
    static constexpr std::string_view kPlainTags[] = {"?",     "!",    "str", "int",
                                                      "float", "bool", "seq", "map"};
    constexpr std::string_view kStandard = "tag:yaml.org,2002:";
    last_line_ = mark.line + 1;
    if (open_.empty() && root_) {
      Fail(document_.line + 1,
           From(document_.pos).starts_with("---")
               ? "a second document begins here; remove the \"---\" to join it to the first"
               : "text follows the end of the document; check the indentation and the brackets");
    }
    if (tag.starts_with(kStandard)) tag.remove_prefix(kStandard.size());
    if (std::ranges::find(kPlainTags, tag) == std::end(kPlainTags)) {
      Fail(last_line_, "YAML tags are not supported; quote a value that begins with \"!\"");
    }
    const size_t bytes = sizeof(YamlNode) + text.size();
    return {
        .node = {kind, last_line_, "", std::move(text), {}}, .position = mark.pos, .bytes = bytes};
  }

  bool MayCopy(const Value& value, int line) {
    copied_bytes_ += value.bytes;
    if (copied_bytes_ > kCopiedBytesMax) {
      Fail(line, fmt::format("the aliases expand to more than {} MiB", kCopiedBytesMax >> 20));
    }
    return status_.ok();
  }

  void CheckDepth(const Value& value) {
    if (open_.size() + value.height <= kDepthMax) return;
    Fail(value.node.line, fmt::format("is nested more than {} levels deep", kDepthMax));
  }

  void Open(Value value, YAML::anchor_t anchor) {
    value.height = 1;
    CheckDepth(value);
    Collection& opened = open_.emplace_back();
    opened.value = std::move(value);
    opened.anchor = anchor;
  }

  void Close() {
    Collection closed = std::move(open_.back());
    open_.pop_back();
    // The map's own keys win over merged ones, and an earlier merged map wins over a later one.
    for (YamlNode& entry : closed.merged) {
      if (closed.key_lines.emplace(entry.key, entry.line).second) {
        closed.value.node.items.push_back(std::move(entry));
      }
    }
    Add(std::move(closed.value), closed.anchor);
  }

  void Add(Value value, YAML::anchor_t anchor) {
    CheckDepth(value);
    if (!status_.ok()) return;
    if (anchor != YAML::NullAnchor && MayCopy(value, value.node.line)) anchors_[anchor] = value;
    if (open_.empty()) {
      root_ = std::move(value.node);
      return;
    }
    Collection& parent = open_.back();
    parent.value.bytes += value.bytes;
    parent.value.height = std::max(parent.value.height, value.height + 1);
    if (parent.value.node.IsList()) return parent.value.node.items.push_back(std::move(value.node));
    if (!parent.key) return AddKey(parent, std::move(value));
    Value key = *std::exchange(parent.key, std::nullopt);
    value.node.line = key.node.line;
    if (key.is_merge_key) return Merge(parent, std::move(value.node));
    value.node.key = std::move(key.node.text);
    parent.value.node.items.push_back(std::move(value.node));
  }

  void AddKey(Collection& map, Value key) {
    const YamlNode& node = key.node;
    if (!node.IsScalar() && node.text.empty()) {
      return Fail(node.line, "a key must be text; quote text that begins with \"{\" or \"[\"");
    }
    const auto [first, is_new] = map.key_lines.emplace(node.text, node.line);
    if (!is_new) {
      return Fail(node.line, fmt::format("duplicate key {}, which is also on line {}",
                                         QuoteForLog(node.text), first->second));
    }
    map.key = std::move(key);
  }

  void Merge(Collection& map, YamlNode value) {
    const int line = value.line;
    std::vector<YamlNode> sources;
    if (value.IsList()) {
      sources = std::move(value.items);
    } else {
      sources.push_back(std::move(value));
    }
    for (YamlNode& source : sources) {
      if (!source.IsMap()) return Fail(line, "the key \"<<\" must be a map or a list of maps");
      std::ranges::move(source.items, std::back_inserter(map.merged));
    }
  }

  const std::string_view source_;
  absl::Status status_;
  YAML::Mark document_ = YAML::Mark::null_mark();
  std::optional<YamlNode> root_;
  std::vector<Collection> open_;
  std::map<YAML::anchor_t, Value> anchors_;
  size_t copied_bytes_ = 0;
  int last_line_ = 1;
};

}  // namespace

const YamlNode* YamlNode::Find(std::string_view name) const {
  const auto found = std::ranges::find(items, name, &YamlNode::key);
  return IsMap() && found != items.end() ? &*found : nullptr;
}

bool BeginsWithUnicodeSpace(std::string_view text) {
  if (text.empty()) return false;
  const uint32_t point = FirstRune(text).point;
  return point == 0xa0 || (point >= 0x2000 && point <= 0x200b) || point == 0x202f ||
         point == 0x205f || point == 0x3000;
}

absl::StatusOr<YamlNode> LoadYaml(std::string_view bytes, size_t bytes_max) {
  RETURN_IF_ERROR(CheckTextStart(bytes));
  if (bytes.size() > bytes_max) return InvalidArgument("is larger than {} bytes", bytes_max);
  ASSIGN_OR_RETURN(std::string text, TextOfFile(bytes));
  if (HasTooManyOpenBrackets(text)) {
    return InvalidArgument("is nested more than {} levels deep", kDepthMax);
  }
  RETURN_IF_ERROR(CheckDirectives(text));
  text = WithoutSurrogatePairs(std::move(text));
  const auto lines = std::ranges::count(text, '\n') + (text.ends_with('\n') ? 0 : 1);
  // yaml-cpp overlooks an unclosed quote, which swallows the rest of the file, if the input ends
  // with a line break. A final comment makes it notice.
  if (Trim(std::string_view(text).substr(text.rfind('\n') + 1)).empty()) {
    text += text.ends_with('\n') ? "#" : "\n#";
  }
  TreeBuilder builder(text);
  std::istringstream stream(text);
  try {
    YAML::Parser parser(stream);
    while (builder.status().ok() && parser.HandleNextDocument(builder)) {
    }
  } catch (const YAML::Exception& error) {
    RETURN_IF_ERROR(builder.status());
    if (error.msg == YAML::ErrorMsg::EOF_IN_SCALAR) {
      return InvalidArgument("line {}: not valid YAML: a quote here or below is never closed",
                             builder.last_line());
    }
    // What follows a colon in yaml-cpp's messages is taken from the input.
    std::string cause = error.msg.substr(0, error.msg.find(": "));
    if (cause == YAML::ErrorMsg::END_OF_MAP) {
      cause = "expected \"key: value\" with a space after the colon, indented like the other keys";
    }
    if (IsCausedByTab(error, text)) cause = "it is indented with a tab; use spaces";
    return InvalidArgument("line {}: not valid YAML: {}",
                           std::clamp<int64_t>(error.mark.line + 1, 1, lines), cause);
  }
  RETURN_IF_ERROR(builder.status());
  return builder.TakeRoot();
}

std::string JsonOf(const YamlNode& node) {
  if (node.IsNull()) return "null";
  if (node.IsScalar()) return nlohmann::json(node.text).dump();
  std::string items;
  for (const YamlNode& item : node.items) {
    if (!items.empty()) items += ", ";
    if (node.IsMap()) items += nlohmann::json(item.key).dump() + ": ";
    items += JsonOf(item);
  }
  return node.IsMap() ? "{" + items + "}" : "[" + items + "]";
}

}  // namespace kv
