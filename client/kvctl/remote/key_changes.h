// Compares a key range at two revisions (for `kvctl diff` and `kvctl revert`) or in two stores (for
// `kvctl compare`).
#pragma once

#include <cstdint>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "client/cpp/rpc_client.h"

namespace kv::kvctl {

// One key at two revisions, or in two stores. At most one of the two pointers is null.
struct KeyChange {
  const mvccpb::KeyValue* before;  // Null if the key did not exist.
  const mvccpb::KeyValue* after;

  const std::string& key() const { return (before != nullptr ? before : after)->key(); }
};

// Returns the next key-value pair in key order, or nullptr at the end.
using NextPair = absl::FunctionRef<absl::StatusOr<const mvccpb::KeyValue*>()>;
// Calls `visit` in key order for each key that either side has, changed or not. Stops at the first
// error.
absl::Status VisitBothSides(NextPair before, NextPair after,
                            absl::FunctionRef<absl::Status(const KeyChange&)> visit);

// Calls `visit` in key order for each key of `range` that was written or deleted between the two
// revisions, even if it has the same value again. Revision 0 is the latest one. Reads both sides in
// pages, and shows its progress. Stops at the first error, whose message is for the user.
absl::Status VisitChanges(client::RpcClient* client, const client::CallOptions& call,
                          etcdserverpb::RangeRequest range, int64_t before, int64_t after,
                          absl::FunctionRef<absl::Status(const KeyChange&)> visit);

// Prints a colored diff of two values, indented by `margin` spaces, up to `lines_max` lines.
void PrintDiff(const std::string& before, const std::string& after, size_t margin,
               size_t lines_max = SIZE_MAX);

}  // namespace kv::kvctl
