// Tests of key trees and of tables without borders.
#include <catch2/catch_test_macros.hpp>
#include <string>

#include "client/kvctl/output/table.h"
#include "client/kvctl/output/tree.h"

namespace kv::kvctl {

TEST_CASE("a tree is split at each slash and counts the keys below") {
  Tree tree(0, 100);
  for (std::string_view key : {"a/1", "a/2", "a/b/3", "c", "/", "//x"}) tree.Add(key, 10);
  CHECK(TreeText(tree, "", false) ==
        "6 keys\n"
        "├── /\n"
        "├── //  1 key\n"
        "│   └── x\n"
        "├── a/  3 keys\n"
        "│   ├── 1\n"
        "│   ├── 2\n"
        "│   └── b/  1 key\n"
        "│       └── 3\n"
        "└── c\n");
  CHECK_FALSE(tree.cut());
}

TEST_CASE("a key and a folder with the same name are two nodes, and sizes add up") {
  Tree tree(0, 100);
  tree.Add("a", 1);
  tree.Add("a/b", 20);
  CHECK(TreeText(tree, "p", true) ==
        "p  2 keys  21 B\n"
        "├── a  1 B\n"
        "└── a/  1 key  20 B\n"
        "    └── b  20 B\n");
  CHECK(TreeJson(tree, "p", true) ==
        "{\"name\":\"p\",\"keys\":2,\"bytes\":21,\"children\":[{\"name\":\"a\",\"key\":true,"
        "\"keys\":1,"
        "\"bytes\":1},"
        "{\"name\":\"a/"
        "\",\"keys\":1,\"bytes\":20,\"children\":[{\"name\":\"b\",\"key\":true,\"keys\":1,"
        "\"bytes\":20}]}"
        "]}\n");
}

TEST_CASE("control characters in keys are escaped") {
  Tree tree(0, 100);
  tree.Add("a\x1b[2J", 1);
  CHECK(TreeText(tree, "", false) == "1 key\n└── \"a\\x1b[2J\"\n");
}

TEST_CASE("a tree only counts keys below the requested depth") {
  Tree tree(1, 100);
  for (std::string_view key : {"a/1", "a/2", "c"}) tree.Add(key, 1);
  CHECK(TreeText(tree, "", false) == "3 keys\n├── a/  2 keys\n└── c\n");
}

TEST_CASE("a tree that grows too large drops its deepest level and still counts every key") {
  Tree tree(0, 10);
  for (int folder = 0; folder < 4; ++folder) {
    for (int key = 0; key < 100; ++key) {
      tree.Add("f" + std::to_string(folder) + "/" + std::to_string(key), 1);
    }
  }
  CHECK(tree.cut());
  CHECK(tree.depth() == 1);
  CHECK(TreeText(tree, "", false) ==
        "400 keys\n├── f0/  100 keys\n├── f1/  100 keys\n├── f2/  100 keys\n└── f3/  100 keys\n");
}

TEST_CASE("if a single level is too large, the remaining keys are only counted") {
  Tree tree(0, 3);
  for (char c = 'a'; c <= 'z'; ++c) tree.Add(std::string(1, c), 1);
  CHECK(tree.cut());
  CHECK(TreeText(tree, "", false) == "26 keys\n├── a\n├── b\n├── c\n└── … 23 keys more\n");
  CHECK(tree.omits_top_level_names());
  CHECK(tree.depth() == 1);
}

TEST_CASE("a key that is too deep for a full tree leaves the other levels alone") {
  Tree tree(0, 2);
  tree.Add("a/b/c/d", 1);
  CHECK(tree.depth() == 2);
  CHECK(!tree.omits_top_level_names());
  CHECK(TreeText(tree, "", false) == "1 key\n└── a/  1 key\n    └── b/  1 key\n");
}

TEST_CASE("a deep tree gives up one level for each name that needs the room") {
  Tree tree(0, 1000);
  tree.Add("a" + std::string(5000, '/'), 1);
  CHECK(tree.depth() == 1000);
  for (int name = 0; name < 998; ++name) tree.Add(std::to_string(name), 1);
  CHECK(tree.depth() == 2);
  CHECK(tree.root().children.size() == 999);
}

// This would take minutes if each key that doesn't fit made the tree visit its nodes.
TEST_CASE("a full tree counts further keys without walking its nodes") {
  Tree tree(0, 100'000);
  for (int name = 0; name < 300'000; ++name) tree.Add(std::to_string(name), 1);
  CHECK(tree.root().keys == 300'000);
}

TEST_CASE("columns are aligned with their titles") {
  CHECK(Columns({"name", "n", "note"}, {{"a", "10", "x"}, {"long", "5", ""}}, 1) ==
        "NAME   N  NOTE\na     10  x\nlong   5\n");
}

}  // namespace kv::kvctl
