kv_test(watch_test LABEL unit
  SRCS watch_hub_test.cc watcher_index_test.cc DEPS kv_kv_watch kv_replica kv_machine_fixture)
