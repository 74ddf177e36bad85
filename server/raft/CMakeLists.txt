kv_module(raft
  SRCS core.cc describe.cc election.cc follower.cc leader.cc log.cc members.cc message.cc progress.cc
       repair.cc
  DEPS kv_entry)
