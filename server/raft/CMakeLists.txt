kv_module(raft
  SRCS core.cc election.cc follower.cc leader.cc log.cc progress.cc repair.cc members.cc message.cc describe.cc
  DEPS kv_entry)
