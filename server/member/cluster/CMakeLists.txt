kv_module(cluster COLD
  SRCS admission.cc bootstrap.cc discovery_bootstrap.cc force.cc fork.cc
       hello.cc identity.cc join.cc lone_voter.cc marker_protocol.cc node_status.cc permits.cc reconciler.cc
       recovery_facts.cc shutdown_driver.cc shutdown_policy.cc slots.cc
  DEPS kv_kv kv_replica kv_storage kv_raft kv_proto absl::status absl::statusor absl::time absl::any_invocable
       fmt::fmt OpenSSL::Crypto kv_recovery_rules)
