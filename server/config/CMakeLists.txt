kv_module(config SELDOM
  SRCS cgroup.cc config.cc discovery.cc flags.cc security.cc sources.cc values.cc
  DEPS kv_base kv_cluster kv_command_line kv_kv absl::time absl::any_invocable
       spdlog::spdlog yaml-cpp)
