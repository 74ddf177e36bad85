kv_module(repair COLD
  SRCS decision.cc history.cc recheck.cc scrubber.cc
  DEPS kv_cluster kv_replica kv_storage absl::status absl::statusor absl::time fmt::fmt)
