// Keeps gRPC running after the last client is destroyed, until the process forks.
//
// gRPC normally shuts down with its last channel, which can block for 10 s: a write that fills the
// socket's buffer starts the "backup poller" in gRPC's tcp_posix.cc, which polls for 10 s at a
// time, and the shutdown joins that thread without waking it. But a forked child can use gRPC only
// if it was shut down in the parent, so fork() does that if no client exists.
#pragma once

namespace kv::client {

// Each client holds one for longer than its channels. Thread-safe.
class GrpcUser {
 public:
  GrpcUser();
  ~GrpcUser();
  GrpcUser(const GrpcUser&) = delete;
  GrpcUser& operator=(const GrpcUser&) = delete;
};

}  // namespace kv::client
