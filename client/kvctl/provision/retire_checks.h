// Checks that `kvctl retire` and the steps that it prints destroy nothing but old secrets.
#pragma once

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "client/kvctl/provision/cluster_folder.h"

namespace kv::kvctl {

// Fails if retiring `hosts` would delete an operator's file or drop a backup key. The new key file
// is based on that of `model`, one of the remaining hosts.
absl::Status CheckRetiringLosesNothing(const ClusterFolder& folder,
                                       const std::vector<std::string>& hosts,
                                       const std::string& model);

}  // namespace kv::kvctl
