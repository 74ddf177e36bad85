kv_module(kube COLD
  SRCS api_client.cc desired.cc marker.cc secret.cc service_names.cc
  DEPS kv_base kv_cluster kv_storage absl::status absl::statusor absl::strings absl::time absl::any_invocable fmt::fmt
       nlohmann_json::nlohmann_json kv_http_client PkgConfig::cares)
