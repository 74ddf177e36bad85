// The file system through which kvctl writes its files.
#pragma once

#include <string>

#include "base/descriptor.h"
#include "base/status.h"

namespace rocksdb {
class Env;
}

namespace kv::kvctl {

// Like rocksdb::Env::Default(), except that root accesses each directory as its owner (see
// base/owned_path.h). New files are created with CreateExclusively.
rocksdb::Env* OwnerEnv();
// Replaces a small file atomically through OwnerEnv.
absl::Status WriteAsOwner(const std::string& path, std::string_view bytes, bool create_parents);

// Creates a file with O_RDWR and O_EXCL, and returns its descriptor or -1. It first unlinks an
// existing regular file, because another user may have created that file to read the data.
int CreateExclusively(const char* name, unsigned mode);

// Returns /proc/self/fd/N, which no other user can redirect. Without /proc, it returns `path`.
std::string StableName(const Descriptor& file, const std::string& path);

}  // namespace kv::kvctl
