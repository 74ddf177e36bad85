// The versions that kvd reports.
#pragma once

#include <string_view>

namespace kv::api {

// The etcd version whose API kvd implements. Clients choose features by it.
inline constexpr std::string_view kApiVersion = "3.7.3";
inline constexpr std::string_view kApiMinorVersion = "3.7";
inline constexpr int kApiMajor = 3;
inline constexpr int kApiMinor = 7;
// The version of the cluster and of its storage, in etcd's format.
inline constexpr std::string_view kClusterVersion = "3.7.0";

// This build. The version is that of the top CMakeLists.txt.
extern const std::string_view kKvdVersion;
// Ends with "-modified" if files differed from the commit. "unknown" for a build outside git.
extern const std::string_view kCommit;
extern const std::string_view kArchitecture;  // As Debian and container images name it: "amd64".

}  // namespace kv::api
