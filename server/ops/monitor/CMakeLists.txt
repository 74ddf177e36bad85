# The state of the cluster and the causes of its load, for the console and kvctl.
kv_module(ops_monitor
  SRCS activity.cc heavy_hitters.cc
  COLD_SRCS diagnosis.cc event_log.cc load_recorder.cc monitor.cc
  DEPS kv_api_admin kv_api_rpc kv_kv_watch kv_kv kv_replica kv_raft kv_net_http kv_base kv_base_runtime kv_mvcc
       kv_proto kv_storage)
