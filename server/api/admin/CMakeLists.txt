# The admin port: probes, metrics, version.
kv_module(admin
  SRCS admin_server.cc metrics.cc probes.cc
  DEPS kv_http kv_watch kv_kv kv_replica kv_raft kv_entry absl::status absl::statusor absl::time
       kv_limits absl::any_invocable fmt::fmt prometheus-cpp::core)
