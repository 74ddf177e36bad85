// A tree of keys, split at each '/', with counts and sizes.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

namespace kv::kvctl {

// To bound memory, the tree drops its deepest level whenever it has too many nodes, although the
// dropped keys still count toward their ancestors. Once only one level is left, it adds no nodes.
class Tree {
 public:
  struct Node {
    bool itself = false;                   // A key ends here.
    int64_t keys = 0;                      // Keys here and below.
    uint64_t bytes = 0;                    // Size of these keys and their values.
    std::map<std::string, Node> children;  // The map's key is the next segment, with its '/'.
  };

  // A depth of 0 means no limit.
  Tree(size_t depth, size_t lines_max) : depth_(depth == 0 ? SIZE_MAX : depth), max_(lines_max) {}

  // Counts `key` and its size at each level. A leading '/' belongs to the first segment.
  void Add(std::string_view key, uint64_t bytes);
  // If all keys begin with '/', removes it from the first level, and returns true.
  bool RemoveLeadingSlash();
  const Node& root() const { return root_; }
  size_t depth() const { return depth_; }  // Levels kept; may be less than requested.
  bool cut() const { return cut_; }        // Whether `lines_max` has caused nodes to be dropped.

 private:
  void DropDeepestLevel();

  Node root_;
  size_t depth_;
  const size_t max_;
  size_t lines_ = 0;
  bool cut_ = false;
};

// The tree as text. `name` is the label of the root. With `sizes`, it includes the sizes.
std::string TreeText(const Tree& tree, std::string_view name, bool sizes);
// The tree as {"name":…,"key":true,"keys":…,"bytes":…,"children":[…]}. "key" is omitted if no key
// ends at the node, "bytes" if `sizes` is false.
std::string TreeJson(const Tree& tree, std::string_view name, bool sizes);

}  // namespace kv::kvctl
