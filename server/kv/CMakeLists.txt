# The state machine: it applies the commands of the log and serves reads. It does not use gRPC.
kv_module(kv
  SRCS command.cc command_table.cc declared_users.cc encode.cc expiry_budget.cc kv_backend.cc kv_state_machine.cc
       kv_store.cc lease_commands.cc lease_manager.cc lessor.cc cluster_version.cc maintenance.cc permissions.cc
       quota_check.cc quota_commands.cc range.cc rate_limiter.cc state_directory.cc state_metadata.cc ttl_leases.cc
       txn.cc unapplied_leases.cc upcoming_keys.cc users.cc sessions.cc write_result.cc
  DEPS kv_replica kv_raft kv_base kv_base_runtime kv_entry kv_mvcc kv_proto kv_storage)
# This file is compiled alone, so that kvd_next can link its own version instead.
set_source_files_properties(cluster_version.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
add_subdirectory(watch)
