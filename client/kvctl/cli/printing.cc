#include "client/kvctl/cli/printing.h"

#include <fmt/format.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <cstdio>

#include "base/quoting.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/progress_line.h"
#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/cli/terminal.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {
namespace {

std::string Coloured(std::string_view text, Colour colour) {
  const size_t end = text.find_last_not_of('\n') + 1;
  return fmt::format("\033[{}m{}\033[0m{}", static_cast<int>(colour), text.substr(0, end),
                     text.substr(end));
}

void PrintLabelled(std::string_view label, Colour colour, std::string_view message) {
  const std::string text = WithClusterFlags(message);
  FlushOutput().IgnoreError();
  ProgressLine::Clear();
  fmt::print(stderr, "{} {}\n", SupportsColour(STDERR_FILENO) ? Coloured(label, colour) : label,
             isatty(STDERR_FILENO) != 0 ? EscapeForTerminal(text) : text);
}

std::atomic<int> output_error = EIO;  // The errno of the last failed write to stdout.

void WriteOutput(std::string_view text) {
  static const bool shares_screen = isatty(STDOUT_FILENO) != 0;
  if (shares_screen) ProgressLine::Clear();
  if (std::fwrite(text.data(), 1, text.size(), stdout) < text.size()) output_error = errno;
}

}  // namespace

void Print(std::string_view text, Colour colour) {
  if (!Interactive()) return WriteOutput(text);
  const bool use_colour = colour != Colour::kNone && SupportsColour(STDOUT_FILENO);
  WriteOutput(use_colour ? Coloured(EscapeForTerminal(text), colour) : EscapeForTerminal(text));
}

void ClearScreen() { WriteOutput("\033[H\033[2J"); }

bool WantsJson(const Arguments& arguments) {
  // The real etcdctl ignores --write-out in the commands that call this, so imitate it.
  return arguments.write_out == "json" && !Quirks().etcd_output;
}

void PrintResult(const Arguments& arguments, std::string_view text, const JsonFields& fields) {
  if (!WantsJson(arguments)) return Print(text);
  if (!fields.empty()) Print(JsonLine(fields));
}

absl::Status FlushOutput() {
  if (std::fflush(stdout) != 0) output_error = errno;
  if (std::ferror(stdout) == 0) return absl::OkStatus();
  return absl::ErrnoToStatus(output_error, "cannot write to standard output");
}

int Fail(Exit code, std::string_view text) {
  PrintLabelled("Error:", Colour::kRed, text);
  // etcdctl authenticates while connecting, so it reports bad credentials as a connection error.
  return Quirks().etcd_exit_codes && text.starts_with(api::Error::kAuthFailed.text) ? kBadConnection
                                                                                    : code;
}

int Fail(const absl::Status& status) {
  Exit code = kError;
  if (absl::IsInvalidArgument(status)) code = kBadArguments;
  if (absl::IsOutOfRange(status)) code = kInvalidInput;
  if (absl::IsUnimplemented(status)) code = kBadFeature;
  if (absl::IsUnavailable(status)) code = kBadConnection;
  return Fail(ExitCodeOf(status, code), Message(status));
}

void Warn(std::string_view text) { PrintLabelled("Warning:", Colour::kYellow, text); }

}  // namespace kv::kvctl
