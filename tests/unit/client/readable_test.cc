// Tests of values and their differences as text for people.
#include "client/kvctl/output/readable.h"

#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <string>
#include <vector>

#include "base/quoting.h"

namespace kv::kvctl {

using DiffText = std::vector<std::string>;

TEST_CASE("visible text keeps letters of all languages and escapes what controls a terminal") {
  CHECK(EscapeForTerminal("größe\t日本\n") == "größe\t日本\n");
  CHECK(EscapeForTerminal("a\x1b[2J\r\x7f\xc2\x9b\xff") == "a\\x1b[2J\\x0d\\x7f\\xc2\\x9b\\xff");
}

TEST_CASE("joiners stay in emoji and Persian text, but not between ASCII letters or in runs") {
  for (const std::string text : {"❤\ufe0f", "👩\u200d💻", "می\u200cخواهم", "API\u200cها"}) {
    CHECK(ReadableValue(text) == text);
    CHECK(ReadableQuoted(text) == '"' + text + '"');
  }
  CHECK(ReadableEscaped("ad\u200dmin\u200c") == "ad\\u200dmin\\u200c");
  CHECK(ReadableEscaped("é\u200d\u200cé\u202e\n") == "é\\u200d\\u200cé\\u202e\\n");
}

TEST_CASE("a diff shows a change with its neighbours and the lines that enclose it") {
  const auto object = [](int port) {
    return fmt::format(R"({{"a":1,"spec":{{"b":2,"c":3,"d":4,"port":{},"e":5,"f":6}},"g":7}})",
                       port);
  };
  CHECK(DiffLines(object(80), object(81)) == DiffText{"  {", "    \"spec\": {", "      \"d\": 4,",
                                                      "-     \"port\": 80,", "+     \"port\": 81,",
                                                      "      \"e\": 5,"});
}

TEST_CASE("a diff finds insertions and deletions, and marks the lines that it leaves out") {
  CHECK(DiffLines("a\nb\nc\nd\ne\nf\ng", "a\nnew\nb\nc\nd\ne\ng") ==
        DiffText{"  a", "+ new", "  b", "  ...", "  e", "- f", "  g"});
}

TEST_CASE("a diff cuts a long line to its changed part") {
  const std::string around(2000, 'x');
  const std::string kept(24, 'x');
  CHECK(DiffLines(around + "old" + around, around + "new" + around) ==
        DiffText{fmt::format("- {0}...{0}old{0}...", kept),
                 fmt::format("+ {0}...{0}new{0}...", kept)});
}

TEST_CASE("a diff says so if only the encoding differs") {
  REQUIRE(DiffLines("[1,2]", "[1, 2]").size() == 1);
  CHECK(DiffLines("[1,2]", "[1, 2]")[0].find("differ") != std::string::npos);
}

TEST_CASE("a diff of very long texts lists all lines between the first and the last change") {
  std::string a;
  std::string b;
  for (int i = 0; i < 50'000; ++i) {
    a += fmt::format("a{}\n", i);
    b += fmt::format("b{}\n", i);
  }
  CHECK(DiffLines(a, b).size() == 100'001);
}

}  // namespace kv::kvctl
