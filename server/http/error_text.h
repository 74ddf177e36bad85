// The text of an error, as clients may see it.
#pragma once

#include <string_view>

#include "absl/status/status.h"

namespace kv::api {

// The message of `status`. The message of a disk error (storage/disk_error.h) names files of this
// machine, so it goes to the log instead. The result is valid as long as `status`.
std::string_view TextForClients(const absl::Status& status);

}  // namespace kv::api
