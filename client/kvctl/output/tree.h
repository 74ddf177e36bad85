// A tree of keys, split at each '/', with counts and sizes.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

namespace kv::kvctl {

// To bound memory, the tree drops its deepest level whenever it would exceed `lines_max` nodes. The
// dropped keys still count toward their ancestors. Once only one level is left, it stops adding
// nodes instead.
class Tree {
 public:
  struct Node {
    bool itself = false;                   // The path to this node is itself a key.
    int64_t keys = 0;                      // The number of keys in this subtree.
    uint64_t bytes = 0;                    // Size of these keys and their values.
    std::map<std::string, Node> children;  // By the next path segment, including its '/'.
  };

  // Keeps up to `depth` levels, or any number of levels if `depth` is 0.
  Tree(size_t depth, size_t lines_max) : depth_(depth == 0 ? SIZE_MAX : depth), max_(lines_max) {}
  Tree(const Tree&) = delete;
  Tree& operator=(const Tree&) = delete;

  // Counts `key` and its size at each level. A leading '/' belongs to the first segment.
  void Add(std::string_view key, uint64_t bytes);
  // If all keys begin with '/', removes it from the first level, and returns true.
  bool RemoveLeadingSlash();
  const Node& root() const { return root_; }
  size_t depth() const { return depth_; }  // Levels kept; may be less than requested.
  bool cut() const { return cut_; }        // Whether `lines_max` has caused nodes to be dropped.
  bool omits_top_level_names() const;      // Whether even the first level did not fit.

 private:
  // Limits the depth of a full tree that needs a new node in `levels_[level]`. Drops the deepest
  // level, unless it is the only one or the new node would be deeper still.
  void MakeRoom(size_t level);

  Node root_;
  std::vector<std::vector<Node*>> levels_;  // The nodes below the root, by their depth.
  size_t depth_;
  const size_t max_;
  size_t lines_ = 0;
  bool cut_ = false;
};

// Draws the tree as text, with `name` as the label of the root. `sizes` adds each node's size.
std::string TreeText(const Tree& tree, std::string_view name, bool sizes);
// Formats the tree as {"name":…,"key":true,"keys":…,"bytes":…,"children":[…]}. "key" appears only
// on nodes that are keys themselves, and "bytes" only if `sizes` is true.
std::string TreeJson(const Tree& tree, std::string_view name, bool sizes);

}  // namespace kv::kvctl
