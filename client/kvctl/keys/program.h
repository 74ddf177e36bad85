// Runs a user-supplied program for the watch, lock and edit commands.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"

namespace kv::kvctl {

struct ProgramResult {
  int code = 0;              // The exit code; 255 if a signal ended the program.
  absl::Status status = {};  // OK if the program exited with 0.
};

// Converts a status from waitpid.
ProgramResult ResultOfWait(int status);
absl::Status CannotRun(const std::string& name, std::string_view why);

// Fails unless `name` is an executable file. Like RunProgram, it searches $PATH.
absl::Status CheckProgram(const std::string& name);

// Runs `program` with kvctl's environment plus `variables`, and waits for it to exit. The program
// does not inherit kvctl's blocked signals. If `input` is set, it replaces the standard input.
ProgramResult RunProgram(std::vector<std::string> program, std::vector<std::string> variables,
                         std::optional<std::string_view> input = {});

// Makes SIGTERM go to the program that RunProgram is running, and end kvctl once that has exited. A
// second SIGTERM ends kvctl at once. Only one thread may run programs afterward.
void ForwardTermination();

}  // namespace kv::kvctl
