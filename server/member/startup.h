// Startup takes a node from its settings to the open data of a member. It inspects the disk
// (disk_facts.h), lets DecideStart choose a step (start_plan.h), and executes that step. While the
// step waits for the disk, it repeats the first two, and restarts the process when it can go on.
//
// It relies on its Env to refuse all writes once the directory has been replaced or emptied, and on
// a restart to wait for the data then (server/app/directory_watch.h).
//
// Once the peer port is open, it answers the Hellos of other processes for as long as the node
// lives. It runs on the node's loop. The owner calls Close, stops the loop, and then destroys it.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "base/log_limit.h"
#include "server/member/bootstrap_driver.h"
#include "server/member/data_directory.h"
#include "server/member/recovery.h"
#include "server/replica/forward.h"

namespace kv {

class Startup {
 public:
  using Done = std::function<void(absl::StatusOr<MemberData>)>;
  // Adds the leader and the summary of the log to the response to a Hello.
  using AddRunningStatus = std::function<void(cluster::NodeStatus&)>;
  // `options` must outlive this object. `voter_limit` is sent with each request to join.
  Startup(NodeContext& context, const StartOptions& options, VoterLimit voter_limit,
          DataDirectory& disk, AddRunningStatus add_running_status, Done done)
      : context_(context),
        options_(options),
        voter_limit_(voter_limit),
        disk_(disk),
        add_running_status_(std::move(add_running_status)),
        done_(std::move(done)) {}

  // Calls `done` once, unless the node stops first.
  void Start();
  // From now on the process reports `reason`, and answers Hello as HALTED.
  void Halt(std::string reason);
  void Close();

  cluster::NodeStatus node_status() const;
  // The processes to ask while the disk names no members, besides those that the settings list.
  std::vector<cluster::ListedMember> likely_peers() const;
  void Forget(uint64_t cluster_id, BootstrapDriver::Forgotten done);  // See BootstrapDriver.

 private:
  bool Lock();
  void Execute();
  void PrepareDirectory(const StartPlan& plan);
  void Later(absl::Duration pause, Loop::Task task);
  void Fail(const absl::Status& error);
  void AwaitSpace(absl::Duration earliest);
  void Force();
  void BecomeMember();
  void OnBootstrapped(const cluster::Bootstrap::Output& last);
  void DropBootstrap();
  cluster::BootstrapOptions MakeBootstrapOptions() const;
  void BeginAnew();
  void AskBackup();
  void StageBackup(uint64_t cluster_id);
  void OpenData(const std::optional<raft::Members>& joined = {});
  void LogHalt();
  absl::Status Listen();
  absl::StatusOr<std::string> AnswerHello(const std::string& request);

  NodeContext& context_;
  const StartOptions& options_;
  const VoterLimit voter_limit_;
  DataDirectory& disk_;
  const AddRunningStatus add_running_status_;
  const Done done_;
  LogLimit wait_log_limit_;
  DiskFacts facts_;                // Of the last inspection.
  std::optional<StartPlan> plan_;  // The plan that is being executed.
  uint64_t drivers_ = 0;  // Counts the calls of DropBootstrap, which cancel the tasks of Later.
  bool ports_open_ = false;
  // The loop of the peers' calls. After Close they get the error "the member is stopping".
  const std::shared_ptr<LoopHandle> calls_ = std::make_shared<LoopHandle>();
  std::string halt_reason_;                      // Empty unless the process is halted.
  std::vector<cluster::BackupEnd> backup_ends_;  // All reads since `backup_since_` returned these.
  absl::Duration backup_since_;
  std::map<std::string, cluster::PeerStatus> last_answers_;  // Of the backup's members, by name.
  const std::unique_ptr<BackupSurvey> backups_ = NewBackupSurvey(options_.restore, context_);
  std::unique_ptr<BootstrapDriver> bootstrap_;  // Null unless the disk is becoming a member.
  std::optional<MemberData> unchecked_data_;    // Set while CheckSoleVoter runs.
};

}  // namespace kv
