// Prints results to standard output, and errors and warnings to standard error.
#pragma once

#include <string>
#include <string_view>

#include "absl/status/status.h"
#include "base/status.h"
#include "client/kvctl/cli/arguments.h"
#include "client/kvctl/cli/exit_codes.h"
#include "client/kvctl/output/output.h"

namespace kv::kvctl {

// The values are ANSI colour codes.
enum class Colour { kNone = 0, kRed = 31, kGreen = 32, kYellow = 33 };

// Writes to stdout. If Interactive(), it applies the colour and escapes control characters, because
// keys and values are untrusted. main() flushes and reports write errors.
void Print(std::string_view text, Colour colour = Colour::kNone);
void ClearScreen();
bool WantsJson(const Arguments& arguments);
// Prints `text`, or with -w json, `fields` as one line of JSON (nothing if `fields` is empty).
void PrintResult(const Arguments& arguments, std::string_view text, const JsonFields& fields);
absl::Status FlushOutput();  // Fails if any write to stdout has failed.
// Prints "Error: …" to stderr and returns `code`.
int Fail(Exit code, std::string_view text);
inline std::string Text(const absl::Status& status) { return std::string(Message(status)); }
// Prints the message and returns its ExitCodeOf. kvctl's own errors get 128 for InvalidArgument
// (wrong command line), 3 for OutOfRange (wrong input), 4 for Unimplemented, 2 for Unavailable, and
// otherwise 1.
int Fail(const absl::Status& status);
void Warn(std::string_view text);

}  // namespace kv::kvctl
