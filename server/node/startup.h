// Startup takes a node from its settings to the open data of a member:
//
//   1. It locks the data directory, loads the identity, and lets the owner open the ports.
//      Before the ports open, it may give up a cluster of one (cluster_of_one.h).
//      If a full disk has ended the last process, it waits for free space before it writes.
//   2. With --force-new-cluster, it recovers a lost cluster (recovery.h).
//   3. If the disk is no member, it founds or joins a cluster (server/cluster/bootstrap.h).
//      With --restore-from=-, a founder then waits for its backup.
//   4. It opens log and state. The only voter of a cluster then asks for others (recovery.h).
//
// From step 3 on it answers the Hellos of other processes, for as long as the node lives. It runs
// on the node's loop. The owner calls Close, stops the loop, and then destroys it.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "base/log_limit.h"
#include "server/cluster/bootstrap_driver.h"
#include "server/node/data_directory.h"
#include "server/node/recovery.h"

namespace kv {

class Startup {
 public:
  using Done = std::function<void(absl::StatusOr<MemberData>)>;
  using AddRunningStatus = std::function<void(cluster::NodeStatus&)>;  // See BootstrapDriver.
  Startup(NodeContext& context, DataDirectory& disk, AddRunningStatus add_running_status, Done done)
      : context_(context),
        disk_(disk),
        add_running_status_(std::move(add_running_status)),
        done_(std::move(done)) {}

  // Calls `done` once, unless the node stops first.
  void Start();
  // From now on the process reports `reason`, and answers Hello as HALTED.
  void Halt(std::string reason);
  void Close();

  cluster::NodeStatus node_status() const;
  cluster::BootstrapDriver* bootstrap() { return bootstrap_.get(); }  // Null before step 3.

 private:
  void BeginToAwaitSpace();
  void AwaitSpace(absl::Duration earliest);
  void LoadDisk();
  absl::Status OpenPorts();
  void BecomeMember();
  void MakeBootstrap(cluster::Identity identity);
  cluster::BootstrapOptions MakeBootstrapOptions() const;
  void BeginAnew();
  void AwaitBackup();
  void OpenData();

  NodeContext& context_;
  DataDirectory& disk_;
  const AddRunningStatus add_running_status_;
  const Done done_;
  LogLimit wait_log_limit_;
  bool ports_open_ = false;
  std::optional<ForcedRecovery> forced_recovery_;
  std::unique_ptr<cluster::BootstrapDriver> bootstrap_;
  std::optional<SoleVoterCheck> sole_voter_check_;
};

}  // namespace kv
