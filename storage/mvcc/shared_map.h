// A sorted map from names to values that is copied in constant time, because copies share their
// nodes. Nodes are immutable, so a change replaces the O(log n) nodes above it, and threads can
// read one copy while another is changed.
//
// It is a treap: a search tree by name, and a heap by the hash of the name. The hash is seeded in
// each process, which keeps the tree balanced for any names. Maps with the same names have the same
// shape, so two versions can be compared without visiting what they share.
#pragma once

#include <cstddef>
#include <iterator>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/hash/hash.h"

namespace kv {

// `size_t EncodedBytes(std::string_view name, const Value&)` must exist. A change invalidates the
// map's iterators and pointers, so change a map while iterating over a copy of it.
template <typename Value>
class SharedMap {
  struct Node;

 public:
  using Entry = std::pair<std::string, Value>;

  class Iterator {
   public:
    using value_type = Entry;
    using difference_type = std::ptrdiff_t;

    explicit Iterator(const Node* root) { Descend(root); }
    const Entry& operator*() const { return *path_.back()->entry; }
    Iterator& operator++() {
      const Node* const right = path_.back()->right.get();
      path_.pop_back();
      Descend(right);
      return *this;
    }
    void operator++(int) { ++*this; }
    bool operator==(std::default_sentinel_t) const { return path_.empty(); }

   private:
    void Descend(const Node* node) {
      for (; node != nullptr; node = node->left.get()) path_.push_back(node);
    }

    std::vector<const Node*> path_;  // The ancestors that are still to come, and the current node.
  };
  Iterator begin() const { return Iterator(root_.get()); }
  std::default_sentinel_t end() const { return {}; }

  size_t size() const { return size_; }
  bool empty() const { return size_ == 0; }
  size_t encoded_bytes() const { return encoded_bytes_; }  // The sum of EncodedBytes.
  bool contains(std::string_view name) const { return Find(name) != nullptr; }

  const Value* Find(std::string_view name) const {
    for (const Node* node = root_.get(); node != nullptr;) {
      const int order = name.compare(node->name());
      if (order == 0) return &node->entry->second;
      node = (order < 0 ? node->left : node->right).get();
    }
    return nullptr;
  }

  // Returns a copy of the value, or an empty value if there is none.
  Value Copy(std::string_view name) const {
    const Value* value = Find(name);
    return value == nullptr ? Value() : *value;
  }

  void Set(std::string_view name, Value value) {
    Uncount(name);
    ++size_;
    encoded_bytes_ += EncodedBytes(name, value);
    root_ = With(root_, std::make_shared<const Entry>(name, std::move(value)));
  }

  // Returns false if there was no such name.
  bool Erase(std::string_view name) {
    if (!Uncount(name)) return false;
    root_ = Join(Below(root_, name), Above(root_, name));
    return true;
  }

  // Calls `visit(name, old_value, new_value)`, in no particular order, for each name that was set
  // or erased since `before` was copied. A missing value is null.
  template <typename Visit>
  void VisitChangesSince(const SharedMap& before, const Visit& visit) const {
    Compare(before.root_, root_, visit);
  }

 private:
  using Tree = std::shared_ptr<const Node>;
  using EntryPtr = std::shared_ptr<const Entry>;
  struct Node {
    std::string_view name() const { return entry->first; }
    EntryPtr entry;
    Tree left;
    Tree right;
  };

  static Tree Make(EntryPtr entry, Tree left, Tree right) {
    return std::make_shared<const Node>(std::move(entry), std::move(left), std::move(right));
  }

  // Whether `a` belongs nearer to the root than `b`.
  static bool Outranks(std::string_view a, std::string_view b) {
    return std::pair(absl::HashOf(a), a) > std::pair(absl::HashOf(b), b);
  }

  static Tree Below(const Tree& tree, std::string_view name) {
    if (tree == nullptr) return nullptr;
    if (tree->name() == name) return tree->left;
    if (tree->name() > name) return Below(tree->left, name);
    return Make(tree->entry, tree->left, Below(tree->right, name));
  }

  static Tree Above(const Tree& tree, std::string_view name) {
    if (tree == nullptr) return nullptr;
    if (tree->name() == name) return tree->right;
    if (tree->name() < name) return Above(tree->right, name);
    return Make(tree->entry, Above(tree->left, name), tree->right);
  }

  // All names in `low` must be below those in `high`.
  static Tree Join(const Tree& low, const Tree& high) {
    if (low == nullptr) return high;
    if (high == nullptr) return low;
    return Outranks(low->name(), high->name())
               ? Make(low->entry, low->left, Join(low->right, high))
               : Make(high->entry, Join(low, high->left), high->right);
  }

  static Tree With(const Tree& tree, const EntryPtr& entry) {
    const std::string_view name = entry->first;
    if (tree == nullptr || !Outranks(tree->name(), name)) {
      return Make(entry, Below(tree, name), Above(tree, name));
    }
    return name < tree->name() ? Make(tree->entry, With(tree->left, entry), tree->right)
                               : Make(tree->entry, tree->left, With(tree->right, entry));
  }

  template <typename Visit>
  static void Compare(const Tree& before, const Tree& after, const Visit& visit) {
    if (before == after) return;
    // If the roots differ, the one with the higher rank can't be anywhere in the other tree.
    if (after == nullptr || (before != nullptr && Outranks(before->name(), after->name()))) {
      visit(before->name(), &before->entry->second, nullptr);
      return Compare(Join(before->left, before->right), after, visit);
    }
    if (before == nullptr || before->name() != after->name()) {
      visit(after->name(), nullptr, &after->entry->second);
      return Compare(before, Join(after->left, after->right), visit);
    }
    if (before->entry != after->entry) {
      visit(after->name(), &before->entry->second, &after->entry->second);
    }
    Compare(before->left, after->left, visit);
    Compare(before->right, after->right, visit);
  }

  bool Uncount(std::string_view name) {
    const Value* value = Find(name);
    if (value == nullptr) return false;
    --size_;
    encoded_bytes_ -= EncodedBytes(name, *value);
    return true;
  }

  Tree root_;
  size_t size_ = 0;
  size_t encoded_bytes_ = 0;
};

}  // namespace kv
