// Finds the busiest prefixes and clients in the samples of all members. A pure function.
//
// The prefixes are hierarchical heavy hitters (Cormode, Korn, Muthukrishnan and Srivastava, 2003).
// A directory is listed if its keys, excluding listed subdirectories, exceed 5% of any total rate;
// otherwise they count toward its parent. So load spread over a thousand namespaces shows up as
// /registry/pods/, and load on a single namespace as /registry/pods/shop/.
#pragma once

#include <vector>

#include "proto/internal/report.pb.h"

namespace kv::api {

inline constexpr int kLaggingWatchersMax = 20;

kvd::v1::ActivityResponse FindHeavyHitters(const std::vector<kvd::internal::Report>& reports);

}  // namespace kv::api
