#include "server/ops/console/console.h"

#include <utility>

namespace kv::api {
namespace {

// This Content-Security-Policy ensures that markup injected through a key or value cannot run or
// load anything.
constexpr char kPolicy[] =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

std::string_view ContentType(std::string_view name) {
  if (name.ends_with(".html")) return "text/html; charset=utf-8";
  if (name.ends_with(".css")) return "text/css; charset=utf-8";
  if (name.ends_with(".js")) return "text/javascript; charset=utf-8";
  return name.ends_with(".svg") ? "image/svg+xml" : "application/json";
}

HttpResponse Serve(const ConsoleFile& file) {
  return {.body = std::string(file.content),
          .content_type = ContentType(file.name),
          .headers = {{"Content-Security-Policy", kPolicy}, {"Cache-Control", "no-store"}}};
}

}  // namespace

HttpRoutes ConsoleRoutes(const std::string& folder, bool read_only, ReadClusterJson read_cluster) {
  HttpRoutes routes;
  std::vector<ConsoleFile> files = ConsoleFiles();
  files.push_back({"settings.json", read_only ? R"({"read_only":true})" : "{}"});
  for (const ConsoleFile& file : files) {
    const std::string path = file.name == "index.html" ? folder : folder + std::string(file.name);
    routes[path] = [path, file](const HttpRequest& request, HttpRespond respond) {
      // The route for `folder` also matches every unknown path below it, so check for an exact
      // match.
      std::move(respond)(request.path == path ? Serve(file)
                                              : HttpResponse{404, "404 page not found\n"});
    };
  }
  routes[folder + "cluster.json"] = [read = std::move(read_cluster)](const HttpRequest&,
                                                                     HttpRespond respond) {
    read([respond = std::move(respond)](const absl::StatusOr<std::string>& json) mutable {
      std::move(respond)(json.ok()
                             ? Serve({"cluster.json", *json})
                             : HttpResponse{503, std::string(json.status().message()) + "\n"});
    });
  };
  if (folder == "/") return routes;
  // Redirect / and /ui to /ui/. The Location is relative, so that it also works behind a proxy.
  routes["/"] = [folder](const HttpRequest&, HttpRespond respond) {
    std::move(respond)({.code = 302, .body = "", .headers = {{"Location", folder.substr(1)}}});
  };
  routes[folder.substr(0, folder.size() - 1)] = routes.at("/");
  return routes;
}

}  // namespace kv::api
