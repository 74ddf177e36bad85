# The versioned map over a Database; included by CMakeLists.txt here.
kv_module(mvcc
  SRCS keys.cc key_record.cc record_cache.cc counts.cc past.cc values.cc walk.cc batch.cc view.cc mvcc.cc
       compactor.cc reclaim.cc new_cluster.cc
  DEPS kv_storage absl::status absl::statusor fmt::fmt)
