kv_module(api_limits
  SRCS admission.cc quota_reporter.cc quota_reconciler.cc read_scheduler.cc space_guard.cc throttle.cc
  DEPS kv_api_rpc kv_kv kv_replica kv_net_http kv_base kv_base_runtime kv_entry kv_proto kv_storage spdlog::spdlog)
