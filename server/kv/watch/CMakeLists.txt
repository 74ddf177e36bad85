# Watchers: cursors into the history of the keys. They do not use gRPC.
kv_module(kv_watch
  SRCS watch_hub.cc watched_keys.cc watcher_index.cc
  DEPS kv_kv kv_base kv_base_runtime kv_keyed_hash kv_mvcc)
