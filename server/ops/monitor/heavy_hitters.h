// Finds the busiest prefixes and clients in the samples of all members. A pure function.
//
// The prefixes are hierarchical heavy hitters (Cormode, Korn, Muthukrishnan and Srivastava, 2003):
// a directory is listed if its keys have over 5 % of any total rate, without the keys of the
// listed directories below it. Otherwise its keys count for its parent. So the list has
// /registry/pods/ for a load on a thousand namespaces, and /registry/pods/shop/ for a load on one.
#pragma once

#include <vector>

#include "proto/internal/report.pb.h"

namespace kv::api {

inline constexpr int kLaggingWatchersMax = 20;

kvd::v1::ActivityResponse FindHeavyHitters(const std::vector<kvd::internal::Report>& reports);

}  // namespace kv::api
