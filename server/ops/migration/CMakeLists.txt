kv_module(migration COLD SRCS move_from_etcd.cc DEPS kv_node kv_etcd_files)
