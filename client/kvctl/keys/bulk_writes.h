// What both formats of `kvctl import` need to know about the server's answers to their writes.
#pragma once

#include "client/kvctl/remote/session.h"

namespace kv::kvctl {

// Whether a request may succeed if it is sent again after a short wait.
bool IsTransient(const absl::Status& status);

// Asks the server whether it would accept `txn`, by sending a transaction of the same size whose
// writes never run. Clients have no other way to learn the server's limits. `txn` must have only a
// success branch, and may only compare mod revisions for equality.
client::CallResult<pb::TxnResponse> Rehearse(const Session& session, pb::TxnRequest txn);
// Whether the server refused a rehearsal for its size, its number of operations or a key's length.
bool ExceedsLimits(const absl::Status& rehearsal);

}  // namespace kv::kvctl
