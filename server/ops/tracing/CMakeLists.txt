# Exports the spans of requests to an OpenTelemetry collector.
kv_module(ops_tracing COLD
  SRCS span_exporter.cc
  DEPS kv_api_admin kv_api_rpc kv_replica_peers kv_base kv_trace_messages spdlog::spdlog)
