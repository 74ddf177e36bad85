#include "client/kvctl/output/tree.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "client/kvctl/output/go_text.h"
#include "client/kvctl/output/output.h"

namespace kv::kvctl {
namespace {

using Node = Tree::Node;

// Returns how many keys under `node` are not covered by its children, because the tree ran out of
// room for more. Returns 0 for a leaf, whose own line accounts for all its keys.
int64_t KeysNotShown(const Node& node) {
  int64_t shown_keys = node.itself ? 1 : 0;
  for (const auto& [name, child] : node.children) shown_keys += child.keys;
  return node.children.empty() ? 0 : node.keys - shown_keys;
}

std::string TreeLine(std::string_view name, const Node& node, bool sizes) {
  std::string line = PrintableName(name);
  if (!node.itself || node.keys > 1) line += "  " + CountOfKeys(node.keys);
  if (node.itself && node.keys > 1) line += " (including itself)";
  if (sizes) line += "  " + HumanBytes(node.bytes);
  return line + "\n";
}

void AppendChildren(const Node& node, std::string& margin, bool sizes, std::string& out) {
  const int64_t not_shown = KeysNotShown(node);
  size_t remaining = node.children.size();
  for (const auto& [name, child] : node.children) {
    --remaining;
    const bool last = remaining == 0 && not_shown == 0;
    out += margin + (last ? "└── " : "├── ") + TreeLine(name, child, sizes);
    const size_t margin_size = margin.size();
    margin += last ? "    " : "│   ";
    AppendChildren(child, margin, sizes, out);
    margin.resize(margin_size);
  }
  if (not_shown > 0) out += margin + "└── … " + CountOfKeys(not_shown) + " more\n";
}

void AppendTreeJson(std::string_view name, const Node& node, bool sizes, std::string& out) {
  out += fmt::format("{{\"name\":{}{},\"keys\":{}", GoJsonString(name),
                     node.itself ? ",\"key\":true" : "", node.keys);
  if (sizes) out += fmt::format(",\"bytes\":{}", node.bytes);
  if (!node.children.empty()) {
    out += ",\"children\":[";
    for (const auto& [piece, child] : node.children) {
      if (out.back() == '}') out += ',';
      AppendTreeJson(piece, child, sizes, out);
    }
    out += ']';
  }
  out += '}';
}

}  // namespace

void Tree::Add(std::string_view key, uint64_t bytes) {
  Node* at = &root_;
  ++at->keys;
  at->bytes += bytes;
  for (size_t depth = 0; depth < depth_ && !key.empty(); ++depth) {
    const size_t slash = key.find('/', depth == 0 ? 1 : 0);
    const std::string piece(key.substr(0, slash == key.npos ? key.npos : slash + 1));
    key.remove_prefix(piece.size());
    auto child = at->children.find(piece);
    if (child == at->children.end()) {
      if (lines_ >= max_) {
        // Making room may free `at`. In that case depth >= depth_, so we return right below.
        MakeRoom(depth);
        if (lines_ >= max_ || depth >= depth_) return;
      }
      child = at->children.emplace(piece, Node()).first;
      if (depth == levels_.size()) levels_.emplace_back();
      levels_[depth].push_back(&child->second);
      ++lines_;
    }
    at = &child->second;
    ++at->keys;
    at->bytes += bytes;
  }
  if (key.empty()) at->itself = true;
}

bool Tree::RemoveLeadingSlash() {
  std::map<std::string, Node>& children = root_.children;
  const auto has_slash = [](const auto& child) {
    return child.first.size() > 1 && child.first[0] == '/';
  };
  if (root_.itself || children.empty() || omits_top_level_names() ||
      !std::ranges::all_of(children, has_slash)) {
    return false;
  }
  // Node handles keep the addresses in `levels_` valid.
  for (auto old = std::exchange(children, {}); !old.empty();) {
    auto child = old.extract(old.begin());
    child.key().erase(0, 1);
    children.insert(std::move(child));
  }
  return true;
}

bool Tree::omits_top_level_names() const { return KeysNotShown(root_) > 0; }

void Tree::MakeRoom(size_t level) {
  cut_ = true;
  if (level < levels_.size() && levels_.size() > 1) {
    lines_ -= levels_.back().size();
    levels_.pop_back();
    for (Node* parent : levels_.back()) parent->children.clear();
  }
  depth_ = levels_.size();
}

std::string TreeText(const Tree& tree, std::string_view name, bool sizes) {
  std::string out = name.empty() ? "" : PrintableName(name) + "  ";
  out += CountOfKeys(tree.root().keys);
  if (tree.root().itself && !name.empty()) out += " (including itself)";
  out += sizes ? "  " + HumanBytes(tree.root().bytes) + "\n" : "\n";
  std::string margin;
  AppendChildren(tree.root(), margin, sizes, out);
  return out;
}

std::string TreeJson(const Tree& tree, std::string_view name, bool sizes) {
  std::string out;
  AppendTreeJson(name, tree.root(), sizes, out);
  return out + "\n";
}

}  // namespace kv::kvctl
