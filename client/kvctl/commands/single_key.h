// Conditional writes and "not found" errors, for the commands that work on a single key.
#pragma once

#include <cstdint>
#include <string>

#include "client/kvctl/cli/session.h"

namespace kv::kvctl {

// Returns a hint to use --prefix if `key` ends in `*` or is a prefix of other keys. Otherwise,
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
