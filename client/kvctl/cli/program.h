// Runs a user's program, for the commands watch, lock and edit.
#pragma once

#include <string>
#include <vector>

#include "absl/status/status.h"

namespace kv::kvctl {

struct ProgramEnd {
  int code = 0;              // The exit code; 255 if a signal ended the program.
  absl::Status status = {};  // OK if the program exited with 0.
};

// Fails if `name` is not an executable file, looked up as RunProgram does.
absl::Status CheckProgram(const std::string& name);

// Runs `program` and waits until it ends. Its environment is that of kvctl plus `variables`. The
// program receives signals even if kvctl blocks them.
ProgramEnd RunProgram(std::vector<std::string> program, std::vector<std::string> variables);

}  // namespace kv::kvctl
