// Quota utilization, as reported by metrics, cluster diagnostics and kvctl.
#pragma once

#include <algorithm>
#include <cstdint>

#include "proto/kvd/v1/quota.pb.h"

namespace kv {

// Returns the higher of the byte and key utilization, in percent. The result may exceed 100.
inline double UsedPercent(const kvd::v1::QuotaStatus& status) {
  const auto percent = [](int64_t used, int64_t limit) {
    return limit == 0 ? 0 : 100 * static_cast<double>(used) / static_cast<double>(limit);
  };
  return std::max(percent(status.bytes(), status.quota().bytes()),
                  percent(status.keys(), status.quota().keys()));
}

}  // namespace kv
