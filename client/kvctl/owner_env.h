// The disk for all files that kvctl writes.
#pragma once

#include "storage/files.h"

namespace kv::kvctl {

// Like rocksdb::Env::Default(), but root acts as the owner of each directory (base/owned_path.h).
rocksdb::Env* OwnerEnv();

}  // namespace kv::kvctl
