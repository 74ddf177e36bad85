// Converts the put, get and del lines of `kvctl txn` into requests, with the flags and guards that
// those commands have on the command line.
#pragma once

#include <optional>
#include <string_view>

#include "client/kvctl/cli/arguments.h"
#include "client/kvctl/output/output.h"

namespace kv::kvctl {

struct TxnOperation {
  Arguments arguments;
  pb::RequestOp request = {};
  std::optional<int64_t> ttl_seconds = {};
  std::optional<int64_t> if_mod_revision = {};
  Style style = {};  // How to print the response.
};

// A malformed line fails with OutOfRange, and one with wrong arguments fails as it does on the
// command line. `style` and `yes` come from the flags of `kvctl txn` itself.
absl::StatusOr<TxnOperation> ParseOperation(std::string_view line, const Style& style = {},
                                            bool yes = false);

}  // namespace kv::kvctl
