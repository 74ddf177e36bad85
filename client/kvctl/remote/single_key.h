// Conditional writes of a single key, and hints for keys and prefixes that match nothing.
#pragma once

#include <cstdint>
#include <string>

#include "client/kvctl/remote/session.h"

namespace kv::kvctl {

// Fails with a hint if `keys` looks like a glob pattern and selects nothing. A `*` is legal in a
// key, so this asks the cluster. It never fails when run as etcdctl.
absl::Status CheckNotPattern(const Session& session, const kvd::KeyRange& keys);
// Like CheckNotPattern, but only warns. It is for commands that may find nothing.
void WarnOfPattern(const Session& session, const kvd::KeyRange& keys);

// Returns a hint to use --prefix if `key` contains `*` or is a prefix of other keys. Otherwise,
// returns an empty string.
std::string PrefixHint(const Session& session, const std::string& key);
// Prints that `key` doesn't exist, and returns kKeyNotFound.
int FailKeyNotFound(const Session& session, const std::string& key);

// Returns a transaction that tests the mod revision of `key`, where 0 means that the key must not
// exist. The caller adds the write to the success branch; the failure branch reads the key.
pb::TxnRequest IfModRevision(const std::string& key, int64_t mod_revision);
// Prints why a transaction from IfModRevision failed, and returns kConflict.
int FailConflict(const std::string& key, int64_t mod_revision, const pb::TxnResponse& response);

}  // namespace kv::kvctl
