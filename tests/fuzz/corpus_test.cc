#include <catch2/catch_test_macros.hpp>
#include <fstream>

#include "absl/strings/escaping.h"
#include "tests/fuzz/targets.h"

TEST_CASE("no input that fuzzing has found ends the process") {
  for (const auto& [name, target] : kv::test::FuzzTargets()) {
    std::ifstream corpus("tests/fuzz/corpus/" + name + ".txt");
    INFO(name);
    REQUIRE(corpus.peek() != EOF);
    for (std::string line, input; std::getline(corpus, line);) {
      INFO(line);
      REQUIRE(absl::Base64Unescape(line, &input));
      target(input);
    }
  }
  kv::test::EndFuzzTargets();
}
