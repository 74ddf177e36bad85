kv_module(archive SELDOM
  SRCS repository.cc base_upload.cc chain.cc format.cc inventory.cc plan.cc restorable_end.cc retention.cc sealing.cc
  DEPS kv_objects kv_storage PkgConfig::sodium PkgConfig::libzstd absl::time)
