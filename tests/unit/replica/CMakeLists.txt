kv_test(replica_test LABEL unit
  SRCS backlog_test.cc cluster_clock_test.cc linger_test.cc pacer_test.cc peer_codec_test.cc proposals_test.cc
       stored_state_test.cc replica_test.cc replica_threads_test.cc leader_policy_test.cc health_stats_exchange_test.cc
  DEPS kv_replica)
add_subdirectory(peers)
