# Exports the spans of requests to an OpenTelemetry collector.
kv_module(tracing COLD SRCS otlp.cc span_exporter.cc DEPS kv_admin kv_peers kv_trace_messages)
