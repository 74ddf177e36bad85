// Converts command lines of put, get, del and watch into requests. `kvctl txn` uses the same rules
// for the lines that it reads.
#pragma once

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "client/backend.h"
#include "client/kvctl/cli/arguments.h"
#include "proto/etcd/rpc.pb.h"

namespace kv::kvctl {

std::vector<Flag> PutFlags();
std::vector<Flag> GetFlags();
std::vector<Flag> DeleteFlags();
std::vector<Flag> WatchFlags();
Flag ConsistencyFlag();
Flag RevisionFlag();
// Adds --prefix and --from-key at the front.
std::vector<Flag> WithRangeFlags(std::vector<Flag> flags);

// Whether a put has neither a value nor --ignore-value. The value is then read from standard input.
inline bool LacksValue(const Arguments& put) { return put.rest.size() < 2 && !put.ignore_value; }
absl::StatusOr<etcdserverpb::PutRequest> PutRequestFrom(const Arguments& arguments);
absl::StatusOr<etcdserverpb::RangeRequest> RangeRequestFrom(const Arguments& arguments);
// Sets only the key and the range end. There must be at least one argument.
absl::StatusOr<etcdserverpb::RangeRequest> KeysFrom(const Arguments& arguments);
absl::StatusOr<etcdserverpb::DeleteRangeRequest> DeleteRequestFrom(const Arguments& arguments);
absl::StatusOr<etcdserverpb::WatchCreateRequest> WatchRequestFrom(const Arguments& arguments);

// The keys that the arguments select, in words for a sentence: "under /app/".
std::string RangeInWords(const Arguments& arguments);
// The selected keys as quoted arguments for a shell, such as "/app/ --prefix".
std::string RangeAsArguments(const Arguments& arguments);

// Parses --consistency: true for "s" (serializable), false for "l" (linearizable).
absl::StatusOr<bool> Serializable(const std::string& consistency);

// A request for all keys that begin with `prefix`. An empty prefix means every key.
template <typename Request = etcdserverpb::RangeRequest>
Request KeysBelow(const std::string& prefix) {
  return client::RequestFor<Request>(kvd::KeyRange::Prefix(prefix));
}

}  // namespace kv::kvctl
