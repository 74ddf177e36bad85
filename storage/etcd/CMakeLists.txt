# Reads and writes etcd's database file (README.md).
kv_module(etcd_files
  SRCS bolt.cc etcd_file.cc export.cc import.cc state_builder.cc v2_keys.cc
  DEPS kv_mvcc kv_storage kv_proto absl::status absl::statusor fmt::fmt)
