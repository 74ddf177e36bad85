# Needs no sockets, so that tests and the simulation can hold many members in one process.
kv_module(member COLD
  SRCS bootstrap_driver.cc data_directory.cc disk_facts.cc node.cc peer_watch.cc old_directories.cc probation.cc
       recovery.cc relocation.cc restore_sources.cc second_voter.cc self_repair.cc start_plan.cc startup.cc state_check.cc
       membership/leader_requests.cc membership/leadership.cc membership/marker_keeper.cc membership/membership.cc
       membership/record_publisher.cc membership/removal_check.cc membership/restart_lock_client.cc
       membership/stale_disk_check.cc
  DEPS kv_member_repair kv_member_cluster kv_kv kv_replica kv_raft kv_base kv_base_runtime kv_entry kv_mvcc kv_proto
       kv_storage RocksDB::rocksdb)
# kvd_failpoints replaces the object code.
set_source_files_properties(bootstrap_driver.cc data_directory.cc membership/marker_keeper.cc
  PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
add_subdirectory(cluster)
add_subdirectory(kube)
add_subdirectory(repair)
