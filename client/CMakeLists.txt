kv_module(client
  SRCS client.cc watcher.cc lease_keeper.cc tls_channel.cc
  DEPS kv_x509 kv_base kv_proto gRPC::grpc++ absl::any_invocable absl::status absl::statusor
       absl::strings absl::time)

# All of kvctl except main(), so that tests can link it.
kv_module(kvctl SELDOM
  SRCS
    kvctl/cli/arguments.cc kvctl/cli/completion.cc kvctl/cli/completion_names.cc kvctl/cli/discovery.cc kvctl/output/go_text.cc kvctl/output/table.cc kvctl/output/output.cc
    kvctl/cli/password.cc kvctl/cli/contexts.cc kvctl/commands/context_command.cc kvctl/cli/terminal.cc kvctl/cli/requests.cc kvctl/cli/session.cc
    kvctl/cli/txn_syntax.cc kvctl/output/json_lines.cc kvctl/commands/progress.cc
    kvctl/commands/kv_commands.cc kvctl/commands/txn_command.cc kvctl/commands/watch_command.cc kvctl/commands/lease_commands.cc
    kvctl/commands/lock_commands.cc kvctl/cli/program.cc
    kvctl/commands/endpoint_commands.cc kvctl/commands/maintenance_commands.cc kvctl/commands/member_commands.cc
    kvctl/offline/snapshot_command.cc kvctl/remote/survey.cc kvctl/commands/status_command.cc kvctl/commands/top_command.cc
    kvctl/remote/pages.cc kvctl/commands/recover_commands.cc kvctl/output/tree.cc kvctl/commands/browse_commands.cc kvctl/commands/edit.cc kvctl/commands/history_command.cc kvctl/commands/find_command.cc kvctl/commands/delete_command.cc kvctl/commands/revert.cc kvctl/remote/key_changes.cc kvctl/output/readable.cc
    kvctl/remote/load.cc kvctl/remote/admin_port.cc kvctl/commands/check_cluster.cc kvctl/commands/check_command.cc kvctl/commands/mirror_command.cc
    kvctl/commands/import_command.cc kvctl/commands/export_command.cc
    kvctl/output/progress_line.cc kvctl/remote/store_queries.cc kvctl/commands/compare_command.cc kvctl/offline/download.cc
    kvctl/offline/change_feed.cc kvctl/offline/live_import.cc kvctl/offline/restoring.cc kvctl/offline/backup_command.cc kvctl/offline/owner_env.cc
    kvctl/offline/replay_job.cc kvctl/offline/backup_history.cc
    kvctl/commands/user_commands.cc kvctl/commands/utility_commands.cc
  DEPS kv_client kv_command_line kv_etcd_files fmt::fmt nlohmann_json::nlohmann_json kv_http_client Threads::Threads
       kv_replay kv_value_text resolv yaml-cpp)

add_executable(kvctl kvctl/main.cc)
kv_optimize(kvctl O1)
target_link_libraries(kvctl PRIVATE kv_flags kv_kvctl kv_allocator)

add_executable(greet EXCLUDE_FROM_ALL examples/greet.cc)
target_include_directories(greet PRIVATE ${PROJECT_SOURCE_DIR})
target_link_libraries(greet PRIVATE kv_flags kv_small_kv_grpc)
