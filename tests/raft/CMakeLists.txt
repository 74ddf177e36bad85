include(${CMAKE_CURRENT_LIST_DIR}/../script.cmake)

kv_test(script_test SRCS script_test.cc DEPS kv_script LABELS unit)
kv_test(raft_members_test SRCS members_test.cc DEPS kv_raft LABELS unit)
kv_test(raft_log_test SRCS log_test.cc DEPS kv_raft LABELS unit)
kv_test(raft_progress_test SRCS progress_test.cc DEPS kv_raft LABELS unit)

# Members and clusters without I/O for tests. Built with mutants, for tests/sim/mutants.py.
add_library(kv_bare STATIC bare_member.cc bare_cluster.cc)
target_link_libraries(kv_bare PRIVATE kv_test_flags PUBLIC kv_raft_sim)

kv_test(raft_rules_test SRCS rules_test.cc DEPS kv_bare LABELS unit)
target_compile_definitions(raft_rules_test PRIVATE KVD_SOURCE_DIR="${PROJECT_SOURCE_DIR}")
kv_test(raft_script_test SRCS core_script_test.cc DEPS kv_bare kv_script LABELS scripts)

kv_test(raft_explore_test LONG SRCS explore_test.cc DEPS kv_bare LABELS explore)
target_compile_definitions(raft_explore_test PRIVATE KVD_SOURCE_DIR="${PROJECT_SOURCE_DIR}")
