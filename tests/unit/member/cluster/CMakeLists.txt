kv_test_library(founding_cluster LONG SRCS founding_cluster.cc DEPS kv_member_cluster)

kv_test(cluster_test LABEL unit
  SRCS added_member_test.cc discovery_test.cc founding_script_test.cc founding_test.cc hello_test.cc
       identity_test.cc join_test.cc lone_voter_test.cc shutdown_policy_test.cc
  DEPS kv_founding_cluster kv_script)
kv_test(founding_explore_test LABEL explore LONG SRCS founding_explore_test.cc DEPS kv_founding_cluster)

# The leader's automatic changes of members.
kv_test(reconciler_test LABEL unit LONG
  SRCS reconciler_explore_test.cc reconciler_script_test.cc reconciler_world.cc DEPS kv_member_cluster kv_script)
