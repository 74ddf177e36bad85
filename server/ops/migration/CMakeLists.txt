# Starting kvd on a data directory of etcd.
kv_module(ops_migration COLD
  SRCS move_from_etcd.cc
  DEPS kv_member kv_base kv_storage_etcd)
