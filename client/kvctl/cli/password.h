// Reads passwords, and keeps them out of core files.
#pragma once

#include <optional>
#include <string>

#include "absl/status/statusor.h"

namespace kv::kvctl {

// Disables core dumps for this process. Call it before reading a password or token.
void DisableCoreFiles();

// Prompts on the terminal, without echo. Returns nullopt if there is no terminal.
std::optional<std::string> AskPassword(const std::string& prompt);

// Runs a command with the shell, and returns the first line of its output.
absl::StatusOr<std::string> RunPasswordCommand(const std::string& command);

// Returns the content of a password file that stores `password` as a hash (base/password_hash.h).
std::string HashFileOf(const std::string& password);

}  // namespace kv::kvctl
