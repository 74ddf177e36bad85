// Converts command lines of put, get, del and watch into requests. `kvctl txn` uses the same rules
// for the lines that it reads.
#pragma once

#include <string>

#include "absl/status/statusor.h"
#include "client/cpp/backend.h"
#include "client/kvctl/cli/arguments.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "proto/etcd/rpc.pb.h"

namespace kv::kvctl {

// Flag groups inherit virtually from Arguments so that a command can combine several of them.
struct RangeArguments : virtual Arguments {
  bool prefix = Bind(&prefix, "prefix", "select all keys that begin with <key>");
  bool from_key = Bind(&from_key, "from-key",
                       "select all keys that are greater than or equal to <key> in byte order");
};

struct ConsistencyArguments : virtual Arguments {
  std::string consistency = Bind(
      &consistency, "consistency",
      "l: linearizable; s: serializable (local data of one member, possibly stale)", "l", 0, "l,s");
};

// The flags that get and find share.
struct FilterArguments : virtual Arguments {
  int64_t limit = Bind(&limit, "limit", "maximum number of results (0: no limit)");
  int64_t rev = Bind(&rev, "rev", "read at this revision (0: latest)");
  int64_t min_create_rev = Bind(&min_create_rev, "min-create-rev", "minimum create revision");
  int64_t max_create_rev = Bind(&max_create_rev, "max-create-rev", "maximum create revision");
  int64_t min_mod_rev = Bind(&min_mod_rev, "min-mod-rev", "minimum modification revision");
  int64_t max_mod_rev = Bind(&max_mod_rev, "max-mod-rev", "maximum modification revision");
};

struct PutArguments : Arguments {
  std::string lease = Bind(&lease, "lease", "lease ID (in hexadecimal) to attach to the key", "0");
  bool prev_kv = Bind(&prev_kv, "prev-kv", "print the previous key-value pair");
  bool ignore_value = Bind(&ignore_value, "ignore-value", "keep the current value");
  bool ignore_lease = Bind(&ignore_lease, "ignore-lease", "keep the current lease");
};

struct GetArguments : RangeArguments, ConsistencyArguments, FilterArguments {
  std::string order =
      Bind(&order, "order", "order of results: ASCEND or DESCEND", "", 0, "ASCEND,DESCEND");
  std::string sort_by = Bind(&sort_by, "sort-by", "sort by CREATE, KEY, MODIFY, VALUE or VERSION",
                             "", 0, "CREATE,KEY,MODIFY,VALUE,VERSION");
  bool keys_only = Bind(&keys_only, "keys-only", "print only the keys");
  bool count_only = Bind(&count_only, "count-only",
                         Quirks().count_needs_fields
                             ? "print only the number of keys (requires --write-out=fields)"
                             : "print only the number of keys");
  bool print_value_only = Bind(&print_value_only, "print-value-only",
                               "print only the values (requires --write-out=simple)");
  bool stream = Bind(&stream, "stream", "receive the result as a stream, for large ranges");
};

struct DeleteArguments : RangeArguments {
  bool prev_kv = Bind(&prev_kv, "prev-kv", "print the deleted key-value pairs");
  bool range = Bind(&range, "range",
                    Quirks().basic_key_commands
                        ? "delete [key, range_end) without the 2-second delay"
                        : "confirm that the two arguments are a range, [key, range_end)");
};

struct WatchArguments : RangeArguments {
  int64_t rev = Bind(&rev, "rev", "start at this revision (0: now)");
  bool prev_kv = Bind(&prev_kv, "prev-kv", "also print the previous key-value pair");
  bool progress_notify = Bind(&progress_notify, "progress-notify",
                              "print the current revision periodically while nothing changes");
};

// Whether a put has neither a value nor --ignore-value. The value is then read from standard input.
inline bool LacksValue(const PutArguments& put) { return put.rest.size() < 2 && !put.ignore_value; }
absl::StatusOr<etcdserverpb::PutRequest> PutRequestFrom(const PutArguments& arguments);
absl::StatusOr<etcdserverpb::RangeRequest> RangeRequestFrom(const GetArguments& arguments);
// Returns a request with only the key and range end set. `arguments.rest` must not be empty.
absl::StatusOr<etcdserverpb::RangeRequest> KeysFrom(const RangeArguments& arguments);
absl::StatusOr<etcdserverpb::DeleteRangeRequest> DeleteRequestFrom(
    const DeleteArguments& arguments);
absl::StatusOr<etcdserverpb::WatchCreateRequest> WatchRequestFrom(const WatchArguments& arguments);

// Describes the selected key range for use in a message, such as "under /app/".
std::string DescribeKeyRange(const RangeArguments& arguments);
// The selected keys as quoted arguments for a shell, such as "/app/ --prefix".
std::string RangeAsArguments(const RangeArguments& arguments);

// Parses --consistency: true for "s" (serializable), false for "l" (linearizable).
absl::StatusOr<bool> Serializable(const std::string& consistency);

// A request for all keys that begin with `prefix`. An empty prefix means every key.
template <typename Request = etcdserverpb::RangeRequest>
Request PrefixRequest(const std::string& prefix) {
  return client::RequestFor<Request>(kvd::KeyRange::Prefix(prefix));
}

// Parses a TTL given in seconds or as a duration such as 5m (not accepted when running as etcdctl).
// Rounds up to whole seconds, so that nothing expires early.
absl::StatusOr<int64_t> ParseTtlSeconds(const std::string& text);

}  // namespace kv::kvctl
