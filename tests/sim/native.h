// Translates between the operations of a history and the messages of kvd.v1.KV.
//
// Every native write is a transaction of the history, so the model needs no new kinds of requests.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "proto/kvd/v1/kv.pb.h"
#include "tests/sim/cluster.h"
#include "tests/sim/history.h"

namespace kv::sim {

Row RowOf(const kvd::v1::Pair& pair);

// Returns the end of the range of keys with this prefix, which must be text.
std::string PrefixEnd(std::string prefix);

// Returns the path of the request's method, and its message.
std::pair<std::string_view, std::string> EncodeNative(const Request& request);

// Sets the operation's outcome and answer. `response` is the concatenation of all messages.
void DecodeNative(const absl::Status& status, const std::string& response, Operation& operation);

// Fills in `expired_keys`. Clients can't know which keys share a lease, so this replays the log on
// a real state machine to see which keys each command expired. CheckLeases then judges the result.
void AddExpiredKeys(Cluster& cluster, std::vector<CommittedCommand>& committed);

}  // namespace kv::sim
