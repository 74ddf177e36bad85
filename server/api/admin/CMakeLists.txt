# The admin port: probes, metrics, version.
kv_module(api_admin
  SRCS admin_server.cc metrics.cc probes.cc
  DEPS kv_api_limits kv_api_rpc kv_kv_watch kv_kv kv_replica kv_net_http kv_base kv_base_runtime kv_entry kv_proto
       kv_storage prometheus-cpp::core)
