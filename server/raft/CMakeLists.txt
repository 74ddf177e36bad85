kv_module(raft
  SRCS core.cc election.cc follower.cc leader.cc log.cc members.cc progress.cc repair.cc
  DEPS kv_entry)
