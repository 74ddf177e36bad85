// Connects the LeaseManager of a member with its machine and replica.
#pragma once

#include <memory>

#include "server/kv/kv_machine.h"
#include "server/kv/lease_manager.h"
#include "server/replica/replica.h"
#include "server/runtime/runtime.h"

namespace kv {

// The pointers may be set later, before the first use of the result. The caller still has to set
// the election timeout and the metrics.
LeaseManager::Parts LeaseParts(Runtime& runtime, const std::unique_ptr<KvMachine>& machine,
                               const std::unique_ptr<Replica>& replica);

}  // namespace kv
