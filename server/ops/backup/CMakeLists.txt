# The continuous backup: its upload, and restores from it.
kv_module(ops_backup COLD
  SRCS base_manager.cc journal.cc node_backup.cc other_clusters.cc replay.cc restore.cc timelines.cc uploader.cc
  DEPS kv_member kv_kv kv_replica kv_base kv_proto kv_storage kv_storage_backup kv_storage_etcd RocksDB::rocksdb
       spdlog::spdlog)
# kvctl needs only the first group. With two unity files, it doesn't link the code of a running member.
set_target_properties(kv_ops_backup PROPERTIES UNITY_BUILD_MODE GROUP)
set_source_files_properties(replay.cc restore.cc PROPERTIES UNITY_GROUP offline)
set_source_files_properties(
  base_manager.cc journal.cc node_backup.cc other_clusters.cc timelines.cc uploader.cc
  PROPERTIES UNITY_GROUP member)
