kv_module(config COLD
  SRCS backup.cc cgroup.cc config.cc declared_quotas.cc discovery.cc flags.cc security.cc sources.cc values.cc
  DEPS kv_repository kv_base kv_cluster kv_command_line kv_kv kv_node absl::time absl::any_invocable
       spdlog::spdlog yaml-cpp::yaml-cpp)
