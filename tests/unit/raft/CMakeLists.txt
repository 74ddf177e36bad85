kv_test_library(describe SRCS describe.cc DEPS kv_raft)
# Members and clusters without I/O for tests.
kv_test_library(bare LONG SRCS bare_member.cc bare_cluster.cc DEPS kv_describe)

kv_test(raft_test LABEL unit
  SRCS core_script_test.cc log_test.cc members_test.cc progress_test.cc rules_test.cc script_test.cc
  DEPS kv_bare kv_script)
kv_test(raft_explore_test LABEL explore LONG SRCS explore_test.cc DEPS kv_bare)
