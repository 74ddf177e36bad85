kv_module(repository COLD
  SRCS base_upload.cc chain.cc format.cc inventory.cc plan.cc repository.cc restorable_end.cc retention.cc
       sealing.cc succession.cc
  DEPS kv_mvcc kv_objects kv_storage PkgConfig::sodium PkgConfig::libzstd absl::time)
