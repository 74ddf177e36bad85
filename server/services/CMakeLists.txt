# The services that clients call.
kv_module(services
  SRCS admin_service.cc audit_log.cc authenticator.cc auto_compactor.cc backups.cc cluster_service.cc
       context.cc election_service.cc health_service.cc inner_calls.cc key_watch.cc kv_service.cc
       lease_service.cc lock_queue.cc lock_service.cc maintenance_service.cc member_changes.cc
       log_json.cc new_voter.cc operations.cc reflection_service.cc request_tracer.cc rpc_service.cc
       service_set.cc services.cc
       small_kv_service.cc validate.cc waiting_calls.cc waiting_port.cc watch_service.cc
  ALONE auth_service.cc browse_service.cc
  DEPS kv_monitor kv_auth kv_limits kv_rpc kv_kv kv_watch kv_replica kv_raft kv_entry kv_base kv_proto
       kv_value_text absl::status absl::statusor absl::time absl::any_invocable fmt::fmt)
# They run seldom, and their templates take long to optimize.
set_source_files_properties(auth_service.cc browse_service.cc PROPERTIES COMPILE_OPTIONS -O1)
