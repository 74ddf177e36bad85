// Reads the lines of `kvctl txn` and `kvctl watch -i`: comparisons such as `mod("key") > "0"`, and
// commands whose words may be quoted. A malformed line fails with OutOfRange.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "client/kvctl/cli/arguments.h"
#include "proto/etcd/rpc.pb.h"

namespace kv::kvctl {

// The limit for a value or a line on standard input. No member accepts a larger request.
constexpr size_t kInputBytesMax = 64 << 20;

// Reads standard input line by line. Keys and values may be any bytes, so lines need not be UTF-8.
class InputLines {
 public:
  // Returns the next line without white space at its ends, or nullopt at the end of the input.
  // etcdctl drops a last line that lacks its newline.
  absl::StatusOr<std::optional<std::string>> Next();
  // Adds the number of the current line to an error, unless the program runs as etcdctl.
  absl::Status AtLine(const absl::Status& status) const;

 private:
  size_t number_ = 0;
};

// Splits a line at spaces. Text in 'single' quotes is taken as it is; "double" quotes allow Go's
// escape sequences.
absl::StatusOr<std::vector<std::string>> SplitWords(std::string_view line);

// Removes a Go string literal ("…" or `…`) from the beginning of `text` and returns its value;
// nullopt if there is none.
std::optional<std::string> TakeQuoted(std::string_view& text);

absl::StatusOr<etcdserverpb::Compare> ParseCompare(std::string_view line);
// Parses a line as one of the children of `commands`, which must outlive the result.
absl::StatusOr<Arguments> ParseCommandLine(const Command& commands, std::string_view line);

}  // namespace kv::kvctl
