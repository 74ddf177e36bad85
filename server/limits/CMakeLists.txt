kv_module(limits
  SRCS command_turns.cc deletions.cc memory_guard.cc read_turns.cc space_guard.cc
  DEPS kv_kv kv_rpc)
