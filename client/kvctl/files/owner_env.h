// The file system through which kvctl writes its files.
#pragma once

#include <string>

#include "base/descriptor.h"
#include "base/status.h"

namespace rocksdb {
class Env;
}

namespace kv::kvctl {

// Like rocksdb::Env::Default(), except that a process running as root accesses each file as the
// user who owns its directory (see base/owned_path.h). New files are created with
// CreateExclusively.
rocksdb::Env* OwnerEnv();
// Replaces a small file atomically through OwnerEnv.
absl::Status WriteAsOwner(const std::string& path, std::string_view bytes, bool create_parents);

// Creates a file with O_RDWR and O_EXCL, and returns its descriptor or -1. An existing regular file
// is unlinked rather than reused, because another user may have planted it to read what we write.
int CreateExclusively(const char* name, unsigned mode);

// Returns a name for the open `file` that no other user can redirect to a different file:
// /proc/self/fd/N. Falls back to `path` if /proc is not mounted.
std::string StableName(const Descriptor& file, const std::string& path);

}  // namespace kv::kvctl
