add_subdirectory(cpp)

# A separate library, so that the simulation can follow plans without linking gRPC.
kv_module(recovery_plan COLD SRCS kvctl/recovery/recovery_plan.cc DEPS kv_base kv_recovery_rules)

# All of kvctl except main(), so that tests can link it.
kv_module(kvctl COLD
  SRCS kvctl/cli/arguments.cc kvctl/cli/completion.cc kvctl/cli/contexts.cc
       kvctl/cli/discovery.cc kvctl/cli/parser.cc kvctl/cli/password.cc kvctl/cli/program.cc kvctl/cli/requests.cc
       kvctl/cli/session.cc kvctl/cli/terminal.cc kvctl/cli/txn_syntax.cc kvctl/commands/browse_commands.cc
       kvctl/commands/check_cluster.cc kvctl/commands/compare_command.cc
       kvctl/commands/context_command.cc kvctl/commands/delete_command.cc kvctl/commands/edit.cc
       kvctl/commands/endpoint_commands.cc kvctl/commands/export_command.cc kvctl/commands/find_command.cc
       kvctl/commands/history_command.cc kvctl/commands/import_command.cc kvctl/commands/kv_commands.cc
       kvctl/commands/lease_commands.cc kvctl/commands/lock_commands.cc kvctl/commands/maintenance_commands.cc
       kvctl/commands/member_commands.cc kvctl/commands/progress.cc
       kvctl/commands/put_command.cc kvctl/commands/single_key.cc
       kvctl/commands/recover_commands.cc kvctl/offline/revert.cc kvctl/commands/status_command.cc
       kvctl/commands/top_command.cc kvctl/commands/txn_command.cc kvctl/commands/user_commands.cc
       kvctl/commands/utility_commands.cc kvctl/commands/watch_command.cc kvctl/offline/backup_command.cc
       kvctl/offline/backup_history.cc kvctl/offline/change_feed.cc kvctl/offline/download.cc
       kvctl/offline/live_import.cc kvctl/offline/owner_env.cc kvctl/offline/replay_job.cc
       kvctl/offline/restoring.cc kvctl/offline/snapshot_command.cc kvctl/output/go_text.cc
       kvctl/output/json_lines.cc kvctl/output/output.cc kvctl/output/progress_line.cc
       kvctl/output/readable.cc kvctl/output/table.cc kvctl/output/tree.cc
       kvctl/remote/key_changes.cc kvctl/remote/pages.cc kvctl/remote/store_queries.cc
       kvctl/remote/survey.cc kvctl/commands/debug_command.cc kvctl/offline/etcd_commands.cc
       kvctl/commands/quota_command.cc kvctl/offline/cluster_folder.cc kvctl/offline/init_commands.cc
       kvctl/offline/host_secrets.cc kvctl/cli/suggestions.cc
       kvctl/cli/supervisor.cc
       kvctl/commands/import_tree.cc kvctl/output/config_tree.cc kvctl/remote/bulk_writes.cc
       kvctl/commands/txn_requests.cc kvctl/commands/watch_reload.cc kvctl/offline/settings_text.cc
  DEPS kv_client kv_command_line kv_storage_etcd fmt::fmt nlohmann_json::nlohmann_json Threads::Threads
       kv_password_hash kv_ops_backup kv_value_text PkgConfig::cares PkgConfig::utf8proc resolv yaml-cpp::yaml-cpp
       ZLIB::ZLIB CLI11::CLI11 kv_recovery_plan kv_yaml)
# CLI11 is slow to compile, so a change of another file should not compile it again.
set_source_files_properties(kvctl/cli/parser.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

add_executable(kvctl kvctl/main.cc)
kv_fast_build(kvctl ON)
target_link_libraries(kvctl PRIVATE kv_flags kv_kvctl kv_allocator)

add_executable(greet EXCLUDE_FROM_ALL examples/greet.cc)
kv_fast_build(greet ON)
target_link_libraries(greet PRIVATE kv_flags kv_native_kv_grpc)

add_custom_target(recipes)
foreach(recipe config counter discovery election lock)
  add_executable(recipe_${recipe} EXCLUDE_FROM_ALL examples/recipes/cpp/${recipe}.cc)
  kv_fast_build(recipe_${recipe} ON)
  target_link_libraries(recipe_${recipe} PRIVATE kv_flags kv_client)
  add_dependencies(recipes recipe_${recipe})
endforeach()
