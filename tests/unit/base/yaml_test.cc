#include "base/yaml.h"

#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <random>
#include <string>
#include <utility>

#include "base/status.h"

namespace kv {
namespace {

// Shows a scalar as 'text' and a null as <text>.
std::string Shown(const YamlNode& node) {
  if (node.IsNull()) return "<" + node.text + ">";
  if (node.IsScalar()) return "'" + node.text + "'";
  std::string items;
  for (const YamlNode& item : node.items) {
    items += (items.empty() ? "" : " ") + (node.IsMap() ? item.key + "=" : "") + Shown(item);
  }
  return node.IsMap() ? "{" + items + "}" : "[" + items + "]";
}

std::string Loaded(const std::string& text) {
  const absl::StatusOr<YamlNode> root = LoadYaml(text);
  return root.ok() ? Shown(*root) : std::string(Message(root.status()));
}

TEST_CASE("a file reads the same however it was saved") {
  for (const char* text : {
           "a: 1\nb: [x]",
           "---\na: 1\nb: [x]\n",
           "%YAML 1.2\n---\na: 1\nb: [x]\n...\n",
           "a: 1\nb: [x]\n---\n",
           "---\n# nothing\n---\na: 1\nb: [x]\n---\n# nothing\n---",
           "\xef\xbb\xbf\r\na: 1\r\n\r\nb:\r\n- x\r\n",
           "\n  a: 1  \n  b: [x]\n  \n  ",
           "{\n\t\"a\":1,\n\t\"b\": [\"x\"]\n}\n",
       }) {
    CAPTURE(text);
    CHECK(Loaded(text) == "{a='1' b=['x']}");
  }
  for (const char* text : {"", "\n", "# nothing", "---\n", "\xef\xbb\xbf"}) {
    CHECK(Loaded(text) == "<>");
  }
}

TEST_CASE("scalars arrive as they were typed") {
  const std::pair<const char*, const char*> cases[] = {
      {"[no, 010, 1.10, '', !!str 1]", "['no' '010' '1.10' '' '1']"},
      {"a: null\nb: ~ # c\nc: 'null'\nd: &x NULL", "{a=<null> b=<~> c='null' d=<NULL>}"},
      {"a:\nnull: 1\nb:\nnullable:\n~: [Null]", "{a=<> null='1' b=<> nullable=<> ~=[<Null>]}"},
      {"\xef\xbb\xbfé: null\r\nb: ~\r\n", "{é=<null> b=<~>}"},
      {"a: |\r\n  x\r\n\r\n  y\r\n", "{a='x\n\ny\n'}"},
      {"a: |+\n  x\n\n", "{a='x\n\n'}"},
      {"a: |\n  x", "{a='x'}"},
      {"a: |\n", "{a=''}"},
      {R"({"a": "\ud83d\ude00 \\ud83d \u00e9"})", "{a='😀 \\ud83d é'}"},
      {R"(a: "\_\N\xe9")", "{a='\u00a0\xc2\x85é'}"},
      {"x: &x {a: 1, b: 1}\ny: {<<: [{a: 2}, *x], c: 3}\nz: {a: 4, <<: *x}\n'<<': 5",
       "{x={a='1' b='1'} y={c='3' a='2' b='1'} z={a='4' b='1'} <<='5'}"},
  };
  for (const auto& [text, expected] : cases) CHECK(Loaded(text) == expected);
}

TEST_CASE("input that would be dropped or misread is refused with its cause and line") {
  using namespace std::string_literals;
  const std::pair<std::string, const char*> cases[] = {
      {"a: 1\n---\nb: hunter2\n", "line 2: a second document"},
      {"a: 1\n---\n---\nhunter2\n", "line 3: a second document"},
      {"  a: 1\nb: hunter2\n", "line 2: text follows the end"},
      {"{a: 1}\n{b: hunter2}\n", "line 2: text follows the end"},
      {"a: 1\n...\nb: hunter2\n", "line 3: text follows the end"},
      {"{a: 1},\n", "line 1: not valid YAML"},
      {"a: 1\nhunter2", "line 2: must have the form"},
      {"a: 1\nhunter2\n", "line 2: not valid YAML"},
      {"a:\n  b: 1\n  'b': hunter2\n", "line 3: duplicate key \"b\", which is also on line 2"},
      {"a: 1\nb: \"hunter2\nc: 3\n", "line 2: not valid YAML: a quote"},
      {"a: 1\nb: 'hunter2\nc: 3\n  ", "line 2: not valid YAML: a quote"},
      {"a: [hunter2\n", "line 1: not valid YAML"},
      {"a: *hunter2\n", "line 1: not valid YAML"},
      {"a: !hunter2\n", "line 1: YAML tags"},
      {"a: {{ hunter2 }}\n", "line 1: a key must be text"},
      {"a: &a [*a]\n", "line 1: an alias refers to its own parent"},
      {"<<: hunter2\n", "line 1: the key \"<<\""},
      {"\x1f\x8b\x08", "is compressed with gzip"},
      {"\xff\xfe-\0"s, "is encoded in UTF-16"},
      {"a\0:\0"s, "line 1: has a NUL byte"},
      {"a: 1\nb: \x04\n", "line 2: has the control character 0x04"},
      {"# comment\ra: 1\r", "line 1: has a carriage return"},
      {"a: 1\nb: hunter2\xe9\n", "line 2: is not valid UTF-8"},
      {"a: 1\n\xef\xbb\xbf_: 2\n", "line 2: begins with a stray byte order mark"},
      {std::string(65, '[') + std::string(65, ']'), "line 1: is nested more than 64"},
      {std::string(5000, '[') + std::string(5000, ']'), "line 1: is nested more than 64"},
      {std::string(1 << 20, '['), "is nested more than 64"},
      {std::string((1 << 20) + 1, 'a'), "is larger than 1048576 bytes"},
  };
  for (const auto& [text, start] : cases) {
    const std::string error = Loaded(text);
    CAPTURE(text.substr(0, 80), error);
    CHECK(error.starts_with(start));
    CHECK(error.find("hunter2") == error.npos);
  }
}

TEST_CASE("aliases cannot make a small file large or deep") {
  std::string wide = "a0: &a0 x\n";
  std::string deep = wide;
  for (int i = 1; i < 100; ++i) {
    wide += fmt::format("a{0}: &a{0} [*a{1}, *a{1}, *a{1}]\n", i, i - 1);
    deep += fmt::format("a{0}: &a{0} [*a{1}]\n", i, i - 1);
  }
  CHECK(Loaded(wide).ends_with("the aliases expand to more than 32 MiB"));
  CHECK(Loaded(deep) == "line 65: is nested more than 64 levels deep");
}

TEST_CASE("any mix of YAML's punctuation is loaded or refused with a line") {
  constexpr const char* kPieces[] = {"a",  "b",    ": ", ":",  "\n", " ",  "- ",    "? ",   "[",
                                     "]",  "{",    "}",  ",",  "'",  "\"", "&x ",   "*x ",  "<<",
                                     "| ", "null", "#",  "! ", "%",  "\\", "---\n", "...\n"};
  std::mt19937_64 random(1);
  for (int i = 0; i < 10'000; ++i) {
    std::string text;
    for (uint64_t n = random() % 12; n > 0; --n) text += kPieces[random() % std::size(kPieces)];
    const absl::Status status = LoadYaml(text).status();
    CAPTURE(text);
    REQUIRE((status.ok() || Message(status).starts_with("line ")));
  }
}

}  // namespace
}  // namespace kv
