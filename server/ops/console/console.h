// The HTTP routes of the web console: its static files, and the cluster status as cluster.json.
// These routes need no authentication. The console fetches all other data from the JSON API, with
// the user's credentials.
#pragma once

#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/statusor.h"
#include "server/net/http/routes.h"

namespace kv::api {

// Passes a kvd.v1.ClusterStatusResponse as JSON to a callback. Runs on any thread; must not block.
using ReadClusterJson =
    std::function<void(absl::AnyInvocable<void(absl::StatusOr<std::string>) &&>)>;

// Returns the console's routes below the URL path `folder`, which is "/" or "/ui/".
// The page learns `read_only` from settings.json.
HttpRoutes ConsoleRoutes(const std::string& folder, bool read_only, ReadClusterJson read_cluster);

struct ConsoleFile {
  std::string_view name;
  std::string_view content;
};
std::vector<ConsoleFile> ConsoleFiles();  // embed.cmake generates its definition.

}  // namespace kv::api
