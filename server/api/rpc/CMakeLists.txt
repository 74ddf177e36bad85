# Between the transport and the services: encoded bytes become messages, a call becomes a function.
kv_module(api_rpc
  SRCS errors.cc json_gateway.cc wire.cc strict_json.cc
  DEPS kv_replica kv_net_http kv_base kv_base_runtime kv_proto nlohmann_json::nlohmann_json)
