# The kvd process, which connects all other parts.
kv_module(app COLD
  SRCS abandoned_directory.cc admin_handlers.cc auth_loader.cc backup_directory.cc backup_store.cc
       crash_report.cc default_auth.cc directory_watch.cc generated_ca.cc platform.cc port_security.cc process_log.cc
       restart.cc server.cc tls_enforcer.cc
  DEPS kv_app_config kv_ops_backup kv_ops_console kv_ops_monitor kv_ops_tracing kv_member kv_member_cluster
       kv_member_kube kv_api_admin kv_api_auth kv_api_services kv_kv kv_replica_peers kv_replica kv_raft kv_net_http
       kv_net_tls kv_base kv_base_runtime kv_proto kv_storage kv_storage_etcd kv_x509 RocksDB::rocksdb spdlog::spdlog)
add_subdirectory(config)
