include(${CMAKE_CURRENT_LIST_DIR}/../script.cmake)

# These tests link the modules with mutants, for tests/sim/mutants.py.
add_library(kv_founding_cluster STATIC founding_cluster.cc)
target_link_libraries(kv_founding_cluster PRIVATE kv_test_flags PUBLIC kv_cluster_sim)

kv_test(founding_script_test
  SRCS founding_script_test.cc DEPS kv_founding_cluster kv_script LABELS scripts)
kv_test(recovery_script_test
  SRCS recovery_script_test.cc DEPS kv_cluster_sim kv_script LABELS scripts)
kv_test(founding_explore_test LONG
  SRCS founding_explore_test.cc DEPS kv_founding_cluster LABELS explore)
kv_test(cluster_test
  SRCS claim_test.cc discovery_test.cc founding_test.cc identity_test.cc stopping_test.cc
    hello_test.cc join_test.cc lone_voter_test.cc
  DEPS kv_cluster_sim LABELS unit)

# The leader's automatic changes of members.
add_library(kv_upkeep_world STATIC upkeep_world.cc)
target_link_libraries(kv_upkeep_world PRIVATE kv_test_flags PUBLIC kv_cluster_sim)
kv_test(upkeep_test LONG
  SRCS upkeep_script_test.cc upkeep_explore_test.cc DEPS kv_upkeep_world kv_script LABELS scripts)
