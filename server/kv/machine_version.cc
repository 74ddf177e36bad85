#include "server/kv/machine_version.h"

#ifndef KVD_VERSIONS_AHEAD
#define KVD_VERSIONS_AHEAD 0
#endif

const uint32_t kv::kMachineVersion = 1 + KVD_VERSIONS_AHEAD;
