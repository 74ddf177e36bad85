# kvctl links only the first one.
kv_module(replay SELDOM SRCS replay.cc restore.cc DEPS kv_archive kv_kv)
kv_module(backup SELDOM SRCS bases.cc journal.cc timelines.cc uploader.cc DEPS kv_archive kv_kv spdlog::spdlog)
