# The services that clients call.
#
# kv_service_core is the part without ports and metrics. The simulation sends its requests through it.
kv_module(service_core
  SRCS cluster_service.cc context.cc member_changes.cc validate.cc
  DEPS kv_limits kv_kv kv_replica kv_raft kv_entry kv_base kv_proto absl::status absl::statusor absl::time
       absl::any_invocable fmt::fmt)

if(KVD_GRPC)
  kv_module(services
    SRCS admin_service.cc audit_log.cc authenticator.cc auto_compactor.cc backups.cc
         election_service.cc health_service.cc inner_calls.cc key_watch.cc kv_service.cc
         lease_service.cc lock_service.cc maintenance_service.cc reflection_service.cc
         rpc_service.cc services.cc small_kv_service.cc lock_queue.cc new_voter.cc waiting_calls.cc
         waiting_port.cc watch_service.cc
    ALONE auth_service.cc
    DEPS kv_admin kv_auth kv_service_core kv_rpc kv_kv kv_watch kv_replica kv_raft kv_entry kv_proto absl::status
         absl::statusor absl::time absl::any_invocable fmt::fmt)
  # It runs seldom, and its templates take long to optimize.
  set_source_files_properties(auth_service.cc PROPERTIES COMPILE_OPTIONS -O1)
endif()
