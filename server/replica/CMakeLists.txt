kv_module(replica
  SRCS applier.cc backlog.cc flusher.cc forward.cc log_writer.cc network.cc pacer.cc peer_codec.cc peer_directory.cc
       proposals.cc raft_loop.cc reads.cc replica.cc status_board.cc leader_policy.cc health_stats.cc health_stats_exchange.cc
  COLD_SRCS cluster_clock.cc membership_changes.cc peer_poll.cc stored_state.cc snapshot_receiver.cc snapshots.cc
  DEPS kv_raft kv_base kv_base_runtime kv_entry kv_proto kv_storage RocksDB::rocksdb spdlog::spdlog)
add_subdirectory(peers)
