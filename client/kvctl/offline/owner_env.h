// The file system through which kvctl writes its files.
#pragma once

#include <string>

#include "base/descriptor.h"
#include "base/status.h"

namespace rocksdb {
class Env;
}

namespace kv::kvctl {

// Like rocksdb::Env::Default(), but root acts as the owner of each directory (base/owned_path.h).
// New files are created with CreateExclusively.
rocksdb::Env* OwnerEnv();
// Replaces a small file atomically through OwnerEnv.
absl::Status WriteAsOwner(const std::string& path, std::string_view bytes, bool create_parents);

// Opens a new file for reading and writing, and returns as open(2) does. It first removes a regular
// file of that name: that is a leftover, or a file of another user who wants to read the data.
int CreateExclusively(const char* name, unsigned mode);

// A name of the open file that no other user can redirect. Without /proc, it returns `path`.
std::string StableName(const Descriptor& file, const std::string& path);

}  // namespace kv::kvctl
