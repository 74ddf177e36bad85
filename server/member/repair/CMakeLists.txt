kv_module(member_repair COLD
  SRCS decision.cc repair_record.cc recheck.cc scrubber.cc
  DEPS kv_member_cluster kv_base kv_base_runtime kv_entry kv_storage)
