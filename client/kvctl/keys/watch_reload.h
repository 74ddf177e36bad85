// `kvctl watch --reload`, which keeps a program up to date with a range of keys.
#pragma once

#include <string>
#include <vector>

#include "client/kvctl/remote/session.h"

namespace kv::kvctl {

// Runs `program` with the current contents of `keys`, and again after each revision that changes
// them. Returns only if the first read fails, or after an error that a retry cannot fix.
Outcome ReloadOnChanges(const Session& session, const kvd::KeyRange& keys,
                        const std::vector<std::string>& program);

}  // namespace kv::kvctl
