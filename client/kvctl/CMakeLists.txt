# A separate library, so that the simulation can follow plans without linking gRPC.
kv_module(recovery_plan COLD SRCS cluster/recovery_plan.cc DEPS kv_base kv_recovery_rules)

# All of kvctl except main(), so that tests can link it.
kv_module(kvctl COLD
  SRCS output/config_tree.cc output/go_text.cc output/json_lines.cc output/output.cc output/readable.cc output/table.cc
       output/tree.cc
       files/owner_env.cc
       cli/arguments.cc cli/contexts.cc cli/environment.cc cli/etcd_quirks.cc cli/exit_codes.cc cli/global_flags.cc cli/parser.cc
       cli/password.cc cli/periodic.cc cli/printing.cc cli/progress_line.cc cli/signals.cc cli/suggestions.cc
       cli/terminal.cc
       remote/call_errors.cc remote/connection_flags.cc remote/discovery.cc remote/key_changes.cc remote/pages.cc
       remote/requests.cc remote/session.cc remote/single_key.cc remote/store_queries.cc remote/survey.cc
       remote/undo.cc
       keys/browse_commands.cc keys/bulk_writes.cc keys/compare_command.cc keys/delete_command.cc keys/edit_command.cc
       keys/export_command.cc keys/find_command.cc keys/history_command.cc keys/import_command.cc
       keys/increment_command.cc
       keys/import_progress.cc keys/import_tree.cc keys/kv_commands.cc keys/lease_commands.cc keys/lock_commands.cc
       keys/program.cc keys/put_command.cc keys/supervisor.cc keys/txn_command.cc keys/txn_requests.cc
       keys/txn_syntax.cc keys/watch_command.cc keys/watch_reload.cc
       cluster/check_command.cc cluster/context_command.cc cluster/debug_command.cc cluster/endpoint_commands.cc
       cluster/maintenance_commands.cc cluster/member_commands.cc cluster/quota_command.cc cluster/recover_commands.cc
       cluster/status_command.cc cluster/top_command.cc cluster/user_commands.cc
       backup/backup_command.cc backup/backup_history.cc backup/change_feed.cc backup/download.cc
       backup/file_hash_command.cc backup/live_import.cc backup/replay_job.cc backup/restoring.cc
       backup/revert_command.cc backup/snapshot_command.cc
       provision/cluster_folder.cc provision/host_secrets.cc provision/init_commands.cc provision/retire_checks.cc
       provision/settings_text.cc
       app/completion.cc app/etcd_commands.cc app/root.cc app/utility_commands.cc
  DEPS kv_client kv_command_line kv_storage_etcd fmt::fmt nlohmann_json::nlohmann_json Threads::Threads
       kv_password_hash kv_ops_backup kv_value_text PkgConfig::cares PkgConfig::utf8proc resolv yaml-cpp::yaml-cpp
       ZLIB::ZLIB CLI11::CLI11 kv_recovery_plan kv_yaml)
# CLI11 is slow to compile, so a change of another file should not compile it again.
set_source_files_properties(cli/parser.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

add_executable(kvctl main.cc lazy_curl.cc)
kv_fast_build(kvctl ON)
if(NOT KVD_SANITIZE)
  include(static_grpc.cmake)
  kv_link_grpc_statically(kvctl kv_kvctl)
endif()
target_link_libraries(kvctl PRIVATE kv_flags kv_kvctl kv_allocator ${CMAKE_DL_LIBS})
