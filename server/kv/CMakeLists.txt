# What the log means: commands in, replies and reads out. No gRPC.
kv_module(kv
  SRCS command.cc errors.cc lease_commands.cc lease_keeper.cc lessor.cc range.cc txn.cc
       state_directory.cc kv_machine.cc maintenance.cc rights.cc users.cc
  DEPS kv_mvcc kv_storage kv_raft kv_proto absl::status absl::statusor absl::any_invocable
       fmt::fmt)
# The lease keeper takes turns with other commands (server/replica/turn.h).
target_link_libraries(kv_kv INTERFACE $<LINK_ONLY:kv_replica>)
if(KVD_TESTS AND NOT KVD_SANITIZE)
  target_link_libraries(kv_kv_sim INTERFACE $<LINK_ONLY:kv_replica_sim>)
endif()
