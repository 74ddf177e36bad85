// BootstrapDriver does the I/O for the cluster::Bootstrap state machine: it stores the identity,
// sends requests to peers and queries the platform (such as Kubernetes). It exists only while the
// node is bootstrapping or joining a cluster.
//
// It runs on the node's loop and blocks only to sync the identity file. The owner must call Close,
// and may destroy the driver once its posted tasks have run or the loop has stopped.
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <memory>
#include <string>

#include "server/member/data_directory.h"
#include "server/replica/network.h"

namespace kv {

class BootstrapDriver {
 public:
  using Bootstrap = cluster::Bootstrap;
  // Called once, with the state machine's final output. The node is now a member, unless that
  // output sets `halt`, `begin_anew` or `restore`. In discovery mode (--join or a StatefulSet),
  // `halt` is set only if the identity could not be written to disk.
  using Done = std::function<void(const Bootstrap::Output& last)>;
  BootstrapDriver(NodeContext& context, DataDirectory& disk, cluster::BootstrapOptions options,
                  Done done);

  void Start();
  void Close();  // Stops all callbacks. Call it from any thread, before the loop is destroyed.

  void OnHello(const cluster::NodeStatus& from) { CarryOut(bootstrap_.OnHelloRequest(from)); }
  void OnPrepare(const cluster::BootstrapRecord& record, PeerCompletion caller) {
    CarryOut(bootstrap_.OnPrepareRequest(record), std::move(caller));
  }
  void OnBackup(cluster::BackupVerdict verdict) {
    CarryOut(bootstrap_.OnBackup(std::move(verdict)));
  }
  // Forget handles `kvctl recover forget`: it clears a lost cluster from the bootstrap marker, so
  // that a new one can be created. `done` gets the result of that write, or the reason why the
  // request was rejected.
  using Forgotten = absl::AnyInvocable<void(absl::Status) &&>;
  void Forget(uint64_t cluster_id, Forgotten done);

  const Bootstrap& bootstrap() const { return bootstrap_; }

 private:
  void Tick();
  void CarryOut(Bootstrap::Output output, PeerCompletion caller = {});
  void Finish(const Bootstrap::Output& last);
  void Send(const Bootstrap::Request& request);
  void ReadPlatform(const Bootstrap::Output& output);
  void Report();

  NodeContext& context_;
  DataDirectory& disk_;
  const bool cluster_exists_;  // See BootstrapOptions.
  Bootstrap bootstrap_;
  const Done done_;
  const std::shared_ptr<LoopHandle> handle_ = std::make_shared<LoopHandle>();
  std::atomic<bool> closed_ = false;
  bool reading_desired_ = false;
  bool reading_names_ = false;
  bool reading_marker_ = false;
  std::map<std::string, size_t> url_choices_;  // The index of the URL in use, by peer name.
  absl::Duration last_logged_at_ = context_.runtime.Uptime();
  absl::Status last_logged_error_;
  Forgotten forget_done_;  // The callback of Forget, while the bootstrap marker is being written.
};

}  // namespace kv
