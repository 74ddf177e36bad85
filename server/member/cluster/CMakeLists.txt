kv_module(member_cluster COLD
  SRCS join_policy.cc bootstrap.cc discovery_bootstrap.cc force.cc fork.cc
       hello.cc identity.cc join.cc lone_voter.cc marker_protocol.cc node_status.cc restart_lock.cc reconciler.cc
       recovery_facts.cc shutdown_driver.cc shutdown_policy.cc membership_rules.cc
  DEPS kv_kv kv_replica kv_raft kv_base kv_base_runtime kv_entry kv_mvcc kv_proto kv_recovery_rules kv_storage)
