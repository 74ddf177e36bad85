kv_test_library(bootstrap_world LONG SRCS bootstrap_world.cc DEPS kv_member_cluster)

kv_test(cluster_test LABEL unit
  SRCS added_member_test.cc discovery_test.cc bootstrap_script_test.cc bootstrap_test.cc hello_test.cc
       identity_test.cc join_test.cc lone_voter_test.cc shutdown_policy_test.cc
  DEPS kv_bootstrap_world kv_script)
kv_test(bootstrap_explore_test LABEL explore LONG SRCS bootstrap_explore_test.cc DEPS kv_bootstrap_world)

# The leader's automatic changes of members.
kv_test(reconciler_test LABEL unit LONG
  SRCS reconciler_explore_test.cc reconciler_script_test.cc reconciler_world.cc DEPS kv_member_cluster kv_script)
