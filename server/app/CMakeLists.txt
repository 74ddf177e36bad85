kv_module(process_log COLD
  SRCS crash_report.cc directory_watch.cc process_log.cc restart.cc
  DEPS kv_config kv_http kv_runtime kv_storage absl::time fmt::fmt spdlog::spdlog)

kv_module(process COLD
  SRCS admin_handlers.cc backup_store.cc generated_ca.cc login_sources.cc platform.cc port_security.cc
       tls_enforcer.cc
  DEPS kv_process_log kv_node kv_kube kv_backup kv_services)

kv_module(server COLD SRCS server.cc DEPS kv_process kv_peer_sockets kv_tracing kv_console kv_monitor kv_etcd_files)
add_subdirectory(config)
