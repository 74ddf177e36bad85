# The state of the cluster and the causes of its load, for the console and kvctl.
kv_module(monitor
  SRCS activity.cc heavy_hitters.cc
  COLD_SRCS diagnosis.cc event_log.cc history.cc monitor.cc
  DEPS kv_admin kv_rpc kv_watch kv_replica kv_proto)
