# kvctl links only kv_replay.
kv_module(replay COLD SRCS replay.cc restore.cc DEPS kv_repository kv_kv)
kv_module(backup COLD SRCS bases.cc journal.cc other_clusters.cc timelines.cc uploader.cc
  DEPS kv_repository kv_kv spdlog::spdlog)
