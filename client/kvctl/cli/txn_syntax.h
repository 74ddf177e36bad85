// Parses the input of `kvctl txn`: comparisons such as `mod("key") > "0"`, and put, get and del
// commands whose words may be quoted. A malformed line fails with OutOfRange. A command with wrong
// arguments fails with the same error as on the command line.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/statusor.h"
#include "proto/etcd/rpc.pb.h"

namespace kv::kvctl {

// Splits a line at spaces. Text in 'single' quotes is taken as it is; "double" quotes allow Go's
// escape sequences.
absl::StatusOr<std::vector<std::string>> SplitWords(std::string_view line);

// Removes a Go string literal ("…" or `…`) from the beginning of `text` and returns its value;
// nullopt if there is none.
std::optional<std::string> TakeQuoted(std::string_view& text);

absl::StatusOr<etcdserverpb::Compare> ParseCompare(std::string_view line);
absl::StatusOr<etcdserverpb::RequestOp> ParseOperation(std::string_view line);

}  // namespace kv::kvctl
