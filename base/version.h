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

// The version of this build, from the top CMakeLists.txt.
extern const std::string_view kKvdVersion;
// The git commit, with "-modified" if files differed from it. A build outside git has "unknown".
extern const std::string_view kCommit;
extern const std::string_view kArchitecture;  // The name that Debian uses, such as "amd64".

}  // namespace kv::api
