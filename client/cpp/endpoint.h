// One server address of an RpcClient, and the gRPC channel to it.
#pragma once

#include <grpcpp/channel.h>

#include <atomic>
#include <chrono>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "base/url.h"
#include "base/x509/names.h"
#include "client/cpp/grpc_types.h"
#include "client/cpp/rpc_client.h"

namespace kv::client {

struct Target {
  std::string address;  // In gRPC's target syntax.
  Url url;
  bool tls = false;
};

absl::StatusOr<Target> ParseEndpoint(const std::string& endpoint, bool tls_by_default);

// Rereads a file. Returns `old` if the file is empty, unreadable or a pipe (readable only once).
std::string Reread(const std::string& path, const std::string& old);

// Returns whether the channel is connected. If it is not, this also starts a connection attempt.
inline bool IsConnected(grpc::Channel& channel) {
  return channel.GetState(/*try_to_connect=*/true) == GRPC_CHANNEL_READY;
}

// Thread-safe.
class Endpoint {
 public:
  Endpoint(std::string name, Target target, Options options);

  const std::string& name() const { return name_; }
  bool tls() const { return target_.tls; }
  bool has_host_name() const { return !target_.url.IsLocal() && !tls::IsAddress(target_.url.host); }
  // The current channel. One that was replaced stays open until its last user has released it.
  std::shared_ptr<grpc::Channel> channel() {
    std::lock_guard lock(channel_mutex_);
    return channel_;
  }
  void NoteSuccess() { last_success_ = Clock::now(); }
  // Replaces the connection of `failed`, because a new one may reach another member. It is kept if
  // it is new or has just served a call, so that a burst of errors costs one connection.
  void Reconnect(const grpc::Channel& failed);
  // Recreates a disconnected channel if the TLS files or the host's /etc/hosts entry have changed.
  void Refresh();
  void CloseOldChannels();
  // Returns why the server rejects our TLS handshake. Blocks unless the result is cached.
  std::optional<std::string> WhyRejected(std::chrono::seconds timeout);

 private:
  void ReplaceChannel();  // Needs `channel_mutex_`.
  Options options() {
    std::lock_guard lock(channel_mutex_);
    return options_;
  }

  const std::string name_;
  const Target target_;
  std::atomic<Clock::time_point> last_success_ = Clock::now();  // Or when `channel_` was created.

  std::mutex channel_mutex_;  // Guards the next five fields.
  Options options_;           // The options that `channel_` was created with.
  std::string hosts_target_;  // The addresses of the host in /etc/hosts.
  std::shared_ptr<grpc::Channel> channel_;
  std::vector<std::shared_ptr<grpc::Channel>> old_channels_;  // Calls may still use them.
  Clock::time_point next_reread_;

  std::mutex mutex_;  // Guards the fields below.
  Clock::time_point rejection_expiry_;
  std::optional<std::string> rejection_;
};

}  // namespace kv::client
