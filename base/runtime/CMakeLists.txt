kv_module(base_runtime
  SRCS busy_poll.cc event_loop.cc poller.cc thread_runtime.cc worker_pool.cc
  DEPS kv_base absl::any_invocable absl::time spdlog::spdlog Threads::Threads)
