// How full a quota is. The metrics, the problems and kvctl all use this number.
#pragma once

#include <algorithm>
#include <cstdint>

#include "proto/kvd/v1/quota.pb.h"

namespace kv {

// The used percentage of the bytes or of the keys, whichever is higher. It may be above 100.
inline double UsedPercent(const kvd::v1::QuotaStatus& status) {
  const auto percent = [](int64_t used, int64_t limit) {
    return limit == 0 ? 0 : 100 * static_cast<double>(used) / static_cast<double>(limit);
  };
  return std::max(percent(status.bytes(), status.quota().bytes()),
                  percent(status.keys(), status.quota().keys()));
}

}  // namespace kv
