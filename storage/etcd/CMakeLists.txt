# Reads and writes etcd's database file (README.md).
kv_module(storage_etcd COLD
  SRCS bolt.cc directory.cc etcd_file.cc export.cc import.cc state_builder.cc summary.cc wal.cc
  DEPS kv_mvcc kv_storage kv_proto absl::status absl::statusor fmt::fmt)
