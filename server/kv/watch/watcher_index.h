// Finds the watchers of a key. Watchers of single keys are in a hash table, watchers of ranges in
// an interval tree. The cost grows with the matching watchers, and only logarithmically with the
// total number.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>

#include "base/keyed_hash.h"
#include "server/kv/watch/watcher.h"

namespace kv {

class WatcherIndex {
 public:
  // Seed `hash` with a random secret, so that clients can't choose keys that collide.
  explicit WatcherIndex(KeyedHash hash = KeyedHash()) : hash_(hash), keys_(0, hash) {}

  // The index keeps pointers to the watcher and its range, so neither may move until Remove.
  void Add(Watcher& watcher);
  void Remove(Watcher& watcher);

  // Calls `visit` with each watcher whose range contains `key`. `visit` must not change the index.
  template <typename Visit>
  void ForEach(std::string_view key, const Visit& visit) const {
    if (const auto at = keys_.find(key); at != keys_.end()) {
      for (Watcher* each = at->second.front(); each != nullptr; each = each->after) visit(*each);
    }
    VisitTree(root_.get(), key, visit);
  }

 private:
  // Each distinct range has a node in a binary search tree, ordered by first key. The tree is an
  // interval tree: each node knows the greatest range end in its subtree. It is also a treap: it
  // stays balanced for any input, because no client can guess the random node priorities.
  struct Node {
    KeyRange range;
    const std::string* max_end = nullptr;  // The greatest range end in this node's subtree.
    WatcherList watchers;
    uint64_t priority = 0;
    std::unique_ptr<Node> left;
    std::unique_ptr<Node> right;
  };
  using NodePtr = std::unique_ptr<Node>;

  // An empty `end` means that the range is unbounded.
  static bool EndsAfter(const std::string& end, std::string_view key) {
    return end.empty() || end > key;
  }
  static bool Less(const KeyRange& a, const KeyRange& b);
  static void Refresh(Node& node);  // Recomputes node.max_end from its range and children.
  static void Insert(NodePtr& at, NodePtr node);
  static void Split(NodePtr tree, const KeyRange& by, NodePtr& below, NodePtr& above);
  static NodePtr Merge(NodePtr below, NodePtr above);
  static void Erase(NodePtr& at, const KeyRange& range);
  Node* Find(const KeyRange& range) const;

  template <typename Visit>
  static void VisitTree(const Node* node, std::string_view key, const Visit& visit) {
    for (; node != nullptr && EndsAfter(*node->max_end, key); node = node->right.get()) {
      VisitTree(node->left.get(), key, visit);
      if (node->range.first > key) return;
      if (!EndsAfter(node->range.end, key)) continue;
      for (Watcher* each = node->watchers.front(); each != nullptr; each = each->after) {
        visit(*each);
      }
    }
  }

  const KeyedHash hash_;
  // The watchers of single keys. Each map key is a view of the key string owned by the first
  // watcher in its list. Do not iterate over the map, because its order is not deterministic.
  std::unordered_map<std::string_view, WatcherList, KeyedHash> keys_;
  NodePtr root_;
  uint64_t priority_counter_ = 0;  // A counter that is hashed to get each new node's priority.
};

}  // namespace kv
