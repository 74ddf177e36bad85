// ProcessHooks for tests, which record what a node logs and why it wants its process to end.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "server/member/process_hooks.h"

namespace kv::test {

// Not thread-safe, so the node must run on a FakeRuntime.
struct RecordingHooks : ProcessHooks {
  void Log(LineLevel, std::string_view line) override { lines.emplace_back(line); }
  void Fatal(std::string_view message) override { fatal = message; }

  std::vector<std::string> lines;
  std::string fatal;  // The last reason to exit or restart. Empty if there was none.
};

}  // namespace kv::test
