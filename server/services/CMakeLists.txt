# The services that clients call.
kv_module(services
  SRCS cluster/admin_service.cc middleware/audit_log.cc middleware/authenticator.cc maintenance/auto_compactor.cc maintenance/snapshot_streams.cc cluster/cluster_service.cc
       common/context.cc lock/election_service.cc grpc/health_service.cc common/inner_calls.cc lock/key_watch.cc kv/kv_service.cc
       lease/lease_service.cc lock/lock_queue.cc lock/lock_service.cc maintenance/maintenance_service.cc cluster/member_changes.cc
       middleware/log_json.cc middleware/new_voter.cc middleware/operations.cc grpc/reflection_service.cc middleware/request_tracer.cc middleware/rpc_service.cc
       service_set.cc services.cc
       kv/small_kv_service.cc common/validate.cc common/waiting_calls.cc waiting_port.cc watch/watch_service.cc
  ALONE auth/auth_service.cc kv/browse_service.cc
  DEPS kv_monitor kv_auth kv_limits kv_rpc kv_kv kv_watch kv_replica kv_raft kv_entry kv_base kv_proto
       kv_value_text absl::status absl::statusor absl::time absl::any_invocable fmt::fmt)
# They run seldom, and their templates take long to optimize.
set_source_files_properties(auth/auth_service.cc kv/browse_service.cc PROPERTIES COMPILE_OPTIONS -O1)
