# The state machine: it applies the commands of the log and serves reads. No gRPC.
kv_module(kv
  SRCS command.cc lease_commands.cc lease_manager.cc lessor.cc range.cc encode.cc txn.cc
       state_directory.cc kv_machine.cc maintenance.cc permissions.cc users.cc
  ALONE machine_version.cc  # kvd_next has its own.
  DEPS kv_replica kv_mvcc kv_storage kv_raft kv_proto absl::status absl::statusor
       absl::any_invocable fmt::fmt)
