# The services that clients call.
kv_module(api_services
  SRCS services.cc common/context.cc common/in_process_client.cc common/validate.cc common/waiting_calls.cc
       kv/kv_service.cc native/native_kv_service.cc lease/lease_service.cc lock/election_service.cc
       lock/key_watch.cc lock/lock_queue.cc lock/lock_service.cc middleware/audit_log.cc middleware/authenticator.cc
       middleware/client_errors.cc native/native_context.cc native/native_leases.cc native/native_writes.cc
       middleware/new_voter.cc middleware/operations.cc middleware/request_tracer.cc middleware/rpc_service.cc
       watch/watch_service.cc
  COLD_SRCS service_set.cc waiting_port.cc auth/auth_service.cc auth/user_reconciler.cc cluster/admin_service.cc
       cluster/cluster_service.cc cluster/member_changes.cc grpc/health_service.cc grpc/reflection_service.cc
       kv/browse_service.cc native/native_errors.cc kv/quota_service.cc maintenance/auto_compactor.cc maintenance/eraser.cc
       maintenance/maintenance_service.cc maintenance/snapshot_streams.cc middleware/log_json.cc
       watch/stale_watch_guard.cc
  DEPS kv_api_admin kv_api_auth kv_api_limits kv_api_rpc kv_kv_watch kv_kv kv_replica kv_raft kv_net_http kv_net_tls
       kv_base kv_base_runtime kv_mvcc kv_proto kv_storage kv_value_text spdlog::spdlog)
