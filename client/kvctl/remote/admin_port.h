// Reads the metrics page of a member over HTTP.
#pragma once

#include <cstdint>
#include <string>

#include "absl/status/statusor.h"

namespace kv::kvctl {

// Resident memory in bytes of the member whose client endpoint is `endpoint`.
//
// Reads the metrics page at `url`. If `url` is empty, it tries /metrics on the port of `endpoint`
// (etcd's default), and accepts that page only if it belongs to `member_id`.
absl::StatusOr<double> ResidentMemory(const std::string& endpoint, const std::string& url,
                                      uint64_t member_id);

}  // namespace kv::kvctl
