// The parts of `kvctl get` that also apply to a get in `kvctl txn`.
#pragma once

#include "client/kvctl/output/output.h"
#include "client/kvctl/remote/requests.h"

namespace kv::kvctl {

struct GetCommandArguments : GetArguments {
  bool decode = Bind(&decode, "decode",
                     "indent JSON, show Kubernetes objects as YAML, dump other bytes in hex");
};

// Like RangeRequestFrom, but kvctl also refuses two arguments that cannot be meant as a range.
absl::StatusOr<pb::RangeRequest> GetRequestFrom(const GetArguments& arguments);
// Applies --print-value-only and --decode to `style`.
absl::Status SetGetStyle(const GetCommandArguments& arguments, Style& style);

}  // namespace kv::kvctl
