// The versions that kvd reports.
#pragma once

#include <string_view>

namespace kv::api {

// The etcd API version that kvd implements. Clients use it for feature detection.
inline constexpr std::string_view kApiVersion = "3.7.3";
inline constexpr std::string_view kApiMinorVersion = "3.7";
inline constexpr int kApiMajor = 3;
inline constexpr int kApiMinor = 7;
// The cluster and storage version reported through etcd's API. It is unrelated to kvd's own cluster
// version (server/kv/cluster_version.h).
inline constexpr std::string_view kClusterVersion = "3.7.0";

// The version of this build, from the top CMakeLists.txt.
extern const std::string_view kKvdVersion;
// The git commit, with "-modified" appended for a dirty tree, or "unknown" outside a checkout.
extern const std::string_view kCommit;
// The CPU architecture as Debian names it, such as "amd64".
extern const std::string_view kArchitecture;

}  // namespace kv::api
