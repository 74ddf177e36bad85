// Reads small files that a user or the platform provides. For files in the data directory, use
// storage/disk/files.h instead.
#pragma once

#include <string>

#include "absl/status/statusor.h"

namespace kv {

// Returns the contents of a file or pipe. Fails after 64 MiB, since a device could be endless.
// Error messages include the path and the reason.
absl::StatusOr<std::string> ReadWholeFile(const std::string& path);

}  // namespace kv
