kv_module(app_config COLD
  SRCS arguments.cc backup.cc cgroup.cc config.cc discovery.cc flags.cc join_listen.cc
       security.cc sources.cc values.cc
  DEPS kv_ops_backup kv_ops_migration kv_ops_tracing kv_member kv_member_cluster kv_api_services kv_kv kv_raft
       kv_net_tls kv_base kv_command_line kv_mvcc kv_proto kv_storage kv_storage_backup kv_storage_etcd spdlog::spdlog
       kv_yaml yaml-cpp::yaml-cpp)
target_link_libraries(kv_app_config PRIVATE CLI11::CLI11)
# CLI11 is slow to compile, so a change to another file should not compile it again.
set_source_files_properties(arguments.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
