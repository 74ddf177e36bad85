# Watchers: cursors into the history of the keys. They do not use gRPC.
kv_module(watch SRCS shared_event.cc watch_hub.cc watched_keys.cc watcher_index.cc
              DEPS kv_keyed_hash kv_kv kv_mvcc kv_storage kv_proto absl::status absl::statusor absl::any_invocable
                   fmt::fmt)
