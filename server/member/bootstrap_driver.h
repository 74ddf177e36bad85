// BootstrapDriver carries out what cluster::Bootstrap decides: it stores the identity, sends
// requests to other processes, and reads what the platform says. It exists only while a disk is
// becoming a member.
//
// Everything runs on the node's loop; only the sync of an identity blocks. Its owner calls Close,
// and destroys it once the tasks that it has posted have run or the loop has stopped.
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
  // Called once, with the last output. The disk is a member unless that has an error in `halt`, or
  // asks to begin anew or to restore a backup. Under discovery, only a disk failure is an error.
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
  // Gives up a lost cluster. `done` gets the refusal, or the result of writing the marker.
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
  absl::Duration reported_ = context_.runtime.Uptime();
  absl::Status reported_contradiction_;
  Forgotten forgotten_;  // The callback of Forget, while the marker is being written.
};

}  // namespace kv
