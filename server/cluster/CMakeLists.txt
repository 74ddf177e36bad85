kv_module(cluster SELDOM
  SRCS acknowledged.cc admission.cc bootstrap.cc discovery_bootstrap.cc
    force.cc fork.cc marker_protocol.cc hello.cc identity.cc join.cc lone_voter.cc peer_survey.cc permits.cc
    recovery_facts.cc recovery_plan.cc slots.cc shutdown_policy.cc shutdown_driver.cc reconciler.cc
  ALONE bootstrap_driver.cc  # kvd_failpoints has its own.
  DEPS kv_kv kv_replica kv_storage kv_raft kv_proto absl::status absl::statusor absl::time absl::any_invocable
       fmt::fmt OpenSSL::Crypto)
