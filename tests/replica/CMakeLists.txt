kv_test(replica_thread_runtime_test SRCS thread_runtime_test.cc replica_threads_test.cc
        DEPS kv_replica LABELS unit)
# Built with mutants, for tests/sim/mutants.py.
kv_test(replica_test SRCS replica_test.cc backlog_test.cc pacer_test.cc recovery_test.cc peer_codec_test.cc
        DEPS kv_replica_sim LABELS unit)
