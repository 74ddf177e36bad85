# Starting kvd on a data directory of etcd.
kv_module(ops_migration COLD
  SRCS instructions.cc
  DEPS kv_member kv_base kv_storage_etcd)
