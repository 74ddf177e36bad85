kv_module(config COLD
  SRCS arguments.cc backup.cc cgroup.cc config.cc declared_quotas.cc discovery.cc flags.cc removed_flags.cc
       security.cc sources.cc values.cc
  DEPS kv_repository kv_base kv_cluster kv_command_line kv_kv kv_node kv_migration absl::time absl::any_invocable
       spdlog::spdlog yaml-cpp::yaml-cpp)
target_link_libraries(kv_config PRIVATE CLI11::CLI11)
# CLI11 is slow to compile, so a change to another file should not compile it again.
set_source_files_properties(arguments.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
