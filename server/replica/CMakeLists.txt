kv_module(replica
  SRCS applier.cc backlog.cc forward.cc log_writer.cc network.cc pacer.cc peer_codec.cc
       recovery.cc replica.cc replica_members.cc replica_requests.cc replica_snapshots.cc
       snapshot_transfer.cc
  DEPS kv_raft kv_runtime kv_storage kv_proto absl::any_invocable absl::status absl::statusor absl::time
       fmt::fmt spdlog::spdlog Threads::Threads RocksDB::rocksdb)
