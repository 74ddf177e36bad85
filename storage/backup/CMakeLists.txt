kv_module(storage_backup COLD
  SRCS base_upload.cc chain.cc format.cc inventory.cc plan.cc repository.cc restorable_end.cc retention.cc
       old_heads.cc sealing.cc succession.cc
  DEPS kv_mvcc kv_storage_objects kv_storage PkgConfig::sodium PkgConfig::libzstd absl::time)
