kv_module(limits
  SRCS admission.cc memory_guard.cc quota_guard.cc quota_keeper.cc read_scheduler.cc space_guard.cc throttle.cc
  DEPS kv_kv kv_rpc)
