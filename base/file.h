// Reads small files that a user or the platform provides. Member data uses storage/disk/files.h.
#pragma once

#include <string>

#include "absl/status/statusor.h"

namespace kv {

// Returns the content of a file or a pipe. Fails beyond 64 MiB, because a device may have no end.
// The message of an error names the path and the reason.
absl::StatusOr<std::string> ReadWholeFile(const std::string& path);

}  // namespace kv
