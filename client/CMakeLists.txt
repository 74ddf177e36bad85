kv_module(client
  SRCS client.cc watcher.cc lease_keeper.cc tls_channel.cc
  DEPS kv_x509 kv_base kv_proto gRPC::grpc++ absl::any_invocable absl::status absl::statusor
       absl::strings absl::time)

# All of kvctl except main(), so that tests can link it.
kv_module(kvctl SELDOM
  SRCS
    kvctl/arguments.cc kvctl/completion.cc kvctl/completion_names.cc kvctl/discovery.cc kvctl/go_text.cc kvctl/table.cc kvctl/output.cc
    kvctl/password.cc kvctl/contexts.cc kvctl/context_command.cc kvctl/terminal.cc kvctl/requests.cc kvctl/session.cc
    kvctl/txn_syntax.cc kvctl/json_lines.cc kvctl/progress.cc
    kvctl/kv_commands.cc kvctl/txn_command.cc kvctl/watch_command.cc kvctl/lease_commands.cc
    kvctl/lock_commands.cc kvctl/program.cc
    kvctl/endpoint_commands.cc kvctl/maintenance_commands.cc kvctl/member_commands.cc
    kvctl/snapshot_command.cc kvctl/survey.cc kvctl/status_command.cc kvctl/top_command.cc
    kvctl/pages.cc kvctl/recover_commands.cc kvctl/tree.cc kvctl/browse_commands.cc kvctl/edit.cc kvctl/history_command.cc kvctl/find_command.cc kvctl/delete_command.cc kvctl/revert.cc kvctl/key_changes.cc kvctl/readable.cc
    kvctl/load.cc kvctl/admin_port.cc kvctl/check_cluster.cc kvctl/check_command.cc kvctl/mirror_command.cc
    kvctl/import_command.cc kvctl/export_command.cc
    kvctl/progress_line.cc kvctl/store_queries.cc kvctl/compare_command.cc kvctl/download.cc
    kvctl/change_feed.cc kvctl/follow.cc kvctl/restoring.cc kvctl/backup_command.cc kvctl/owner_env.cc
    kvctl/replay_job.cc kvctl/backup_history.cc
    kvctl/user_commands.cc kvctl/utility_commands.cc
  DEPS kv_client kv_command_line kv_etcd_files fmt::fmt nlohmann_json::nlohmann_json kv_http_client Threads::Threads
       kv_replay kv_value_text resolv yaml-cpp)

add_executable(kvctl kvctl/main.cc)
kv_optimize(kvctl O1)
target_link_libraries(kvctl PRIVATE kv_flags kv_kvctl kv_allocator)

add_executable(greet EXCLUDE_FROM_ALL examples/greet.cc)
target_include_directories(greet PRIVATE ${PROJECT_SOURCE_DIR})
target_link_libraries(greet PRIVATE kv_flags kv_small_kv_grpc)
