// Tests the file format of import and export, and the progress file.
#include <catch2/catch_test_macros.hpp>
#include <cstdio>
#include <filesystem>
#include <fstream>

#include "client/kvctl/keys/import_progress.h"
#include "client/kvctl/output/json_lines.h"
#include "tests/support/temporary_directory.h"

namespace kv::kvctl {
namespace {

void Write(const std::string& path, const std::string& text) {
  std::ofstream(path, std::ios::binary) << text;
}

TEST_CASE("import reads the lines that export writes") {
  mvccpb::KeyValue pair;
  std::string bytes;
  for (int i = 0; i < 256; ++i) bytes += static_cast<char>(i);
  pair.set_key(bytes);
  pair.set_value(bytes + bytes);
  pair.set_create_revision(5);
  pair.set_mod_revision(6);
  pair.set_version(2);
  std::string line = FormatLine(pair);
  CHECK(line.back() == '\n');
  auto read = ParseLine(std::string_view(line).substr(0, line.size() - 1));
  REQUIRE(read.ok());
  CHECK(read->key == pair.key());
  CHECK(read->value == pair.value());
  CHECK_FALSE(read->has_lease);
}

TEST_CASE("an exported line needs a key, but no value") {
  CHECK(ParseLine(R"({"key":"YQ==","version":1})")->value.empty());
  CHECK(ParseLine(R"({"key":"YQ==","value":"Yg==","lease":12})")->has_lease);
  CHECK_FALSE(ParseLine(R"({"key":"YQ==","value":"Yg==","lease":0})")->has_lease);
  CHECK(ParseLine(R"( {"value":"Yg==","version":3,"key":"YQ=="} )")->key == "a");
}

TEST_CASE("a malformed line is refused with the reason") {
  struct Case {
    const char* line;
    const char* complaint;
  };
  const Case cases[] = {
      {"not json", "not valid JSON"},
      {R"({"key":"YQ==")", "not valid JSON"},
      {R"(["YQ=="])", "not a JSON object"},
      {R"({"value":"YQ=="})", "\"key\" is missing"},
      {R"({"key":""})", "\"key\" is missing or empty"},
      {R"({"key":"YQ=="})", "\"value\" is missing"},
      {R"({"key":5})", "\"key\" is not a string"},
      {R"({"key":"YQ"})", "\"key\" is not valid base64"},
      {R"({"key":"Y?=="})", "\"key\" is not valid base64"},
      {R"({"key":"YQ==","value":"Yh=="})", "\"value\" is not valid base64"},
      {R"({"key":"YQ==","value":null})", "\"value\" is not a string"},
  };
  for (const Case& c : cases) {
    INFO(c.line);
    auto pair = ParseLine(c.line);
    REQUIRE_FALSE(pair.ok());
    CHECK(std::string(pair.status().message()).find(c.complaint) != std::string::npos);
  }
}

TEST_CASE("lines are counted, and the last one needs no newline") {
  const test::TemporaryDirectory folder;
  Write(folder.path("lines"), "one\n\n" + std::string(200'000, 'x') + "\nlast");
  std::FILE* file = std::fopen(folder.path("lines").c_str(), "rb");
  REQUIRE(file != nullptr);
  LineReader reader(file);
  CHECK(*reader.Next() == "one");
  CHECK(reader.Next()->empty());
  CHECK(reader.Next()->size() == 200'000);
  CHECK(reader.lines() == 3);
  CHECK(*reader.Next() == "last");
  CHECK(reader.lines() == 4);
  CHECK(reader.Next().status().code() == absl::StatusCode::kOutOfRange);
  CHECK(reader.bytes() == std::filesystem::file_size(folder.path("lines")));
  std::fclose(file);
}

TEST_CASE("a line that is too long is refused before it fills the memory") {
  const test::TemporaryDirectory folder;
  Write(folder.path("long"), std::string(LineReader::kLineBytesMax + 1, 'x'));
  std::FILE* file = std::fopen(folder.path("long").c_str(), "rb");
  REQUIRE(file != nullptr);
  LineReader reader(file);
  CHECK(reader.Next().status().code() == absl::StatusCode::kInvalidArgument);
  std::fclose(file);
}

TEST_CASE("progress is the last line up to which all lines are acknowledged") {
  ImportedLines lines({.line = 10, .cluster_id = 1});
  for (const char* line : {"11", "12", "13", "14", "15"}) lines.Read(line);
  lines.Acknowledge(12);
  lines.Acknowledge(13);
  CHECK(lines.progress().line == 10);
  lines.Acknowledge(11);
  CHECK(lines.progress().line == 13);
  lines.Acknowledge(5);
  lines.Acknowledge(13);
  CHECK(lines.progress().line == 13);
  lines.Acknowledge(15);
  CHECK(lines.progress().line == 13);
}

TEST_CASE("progress detects that the input file has changed") {
  const auto imported = [](std::initializer_list<const char*> text) {
    ImportedLines lines({.line = 0, .cluster_id = 1});
    for (const char* line : text) lines.Read(line);
    for (uint64_t number = text.size(); number > 0; --number) lines.Acknowledge(number);
    return lines.progress();
  };
  CHECK(imported({"one", "two", "three"}) == imported({"one", "two", "three"}));
  CHECK(imported({"one", "two", "three"}) != imported({"won", "two", "three"}));
  CHECK(imported({"one", "two", "three"}) != imported({"onetwo", "", "three"}));
}

TEST_CASE("the progress file can be read again") {
  const test::TemporaryDirectory folder;
  std::string path = folder.path("pairs.progress");
  auto none = LoadProgress(path);
  REQUIRE(none.ok());
  CHECK_FALSE(none->has_value());
  for (Progress progress :
       {Progress{.line = 7, .cluster_id = 0xabc, .sum = 0},
        Progress{.line = 123456789012, .cluster_id = ~uint64_t{0}, .sum = ~uint64_t{0}}}) {
    REQUIRE(SaveProgress(path, progress).ok());
    auto loaded = LoadProgress(path);
    REQUIRE(loaded.ok());
    CHECK(**loaded == progress);
  }
  std::string first;
  std::getline(std::ifstream(path) >> std::ws, first);
  CHECK(first == "123456789012");
}

TEST_CASE("an invalid progress file is refused") {
  const test::TemporaryDirectory folder;
  for (const char* text :
       {"", "7", "7\n", "x\ncluster 1\nsum 2\n", "7\ncluster\nsum 2\n", "7\ncluster 1\n",
        "7\ncluster 1\nsum 2", "7\ncluster 1\nsum 2\nmore\n", "-7\ncluster 1\nsum 2\n"}) {
    INFO(text);
    Write(folder.path("p"), text);
    auto loaded = LoadProgress(folder.path("p"));
    CHECK(loaded.status().code() == absl::StatusCode::kInvalidArgument);
  }
}

TEST_CASE("an error is returned if the progress file cannot be written") {
  CHECK_FALSE(SaveProgress("/nonexistent/folder/p", {.line = 1, .cluster_id = 1}).ok());
}

}  // namespace
}  // namespace kv::kvctl
