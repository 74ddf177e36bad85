kv_module(member_kube COLD
  SRCS api_client.cc desired.cc marker.cc secret.cc service_names.cc
  DEPS kv_member_cluster kv_base kv_base_runtime kv_http_client nlohmann_json::nlohmann_json PkgConfig::cares)
