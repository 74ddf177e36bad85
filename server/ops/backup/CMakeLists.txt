# kvctl links only kv_replay.
kv_module(replay COLD SRCS replay.cc restore.cc DEPS kv_repository kv_kv)
kv_module(backup COLD SRCS bases.cc journal.cc node_backup.cc other_clusters.cc store_survey.cc timelines.cc uploader.cc
  DEPS kv_node kv_replay kv_etcd_files kv_repository kv_kv spdlog::spdlog)
