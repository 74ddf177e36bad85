// Startup runs everything before the replica starts. It inspects the data directory (disk_facts.h),
// gets a plan from DecideStart (start_plan.h), and executes it. While halted, it keeps inspecting
// and planning, and restarts the process once the cause of the halt is gone.
//
// Startup does not handle a directory that is replaced or emptied while kvd runs. The Env then
// rejects all writes, and the next process waits for the data to return
// (server/app/directory_watch.h).
//
// Once the peer port is open, Startup serves Hello requests for the lifetime of the node. It runs
// on the node's loop. The owner must call Close and stop the loop before destroying it.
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
  // Halts the node: it reports `reason` to operators, and its state as HALTED to peers.
  void Halt(std::string reason);
  void Close();

  cluster::NodeStatus node_status() const;
  // Peers to query, in addition to the configured ones, while there is no member list on disk.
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
  void StartOver();
  void PollBackup();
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
  DiskFacts facts_;                 // From the last inspection.
  std::optional<StartPlan> plan_;   // The plan that is being executed.
  uint64_t driver_generation_ = 0;  // DropBootstrap increments it to cancel the tasks of Later.
  bool ports_open_ = false;
  // Posts peer RPCs to the loop. After Close, they fail with "the member is stopping".
  const std::shared_ptr<LoopHandle> peer_rpc_handle_ = std::make_shared<LoopHandle>();
  std::string halt_reason_;  // Empty unless the process is halted.
  // The result of the last backup survey, and the time when that result last changed.
  std::vector<cluster::BackupEnd> backup_ends_;
  absl::Duration backup_unchanged_since_;
  // The last response of each member that the backup lists, by name.
  std::map<std::string, cluster::PeerStatus> last_answers_;
  const std::unique_ptr<BackupSurvey> backups_ = NewBackupSurvey(options_.restore, context_);
  std::unique_ptr<BootstrapDriver> bootstrap_;  // Null unless the node is bootstrapping or joining.
  std::optional<MemberData> unchecked_data_;    // Set while CheckSoleVoter runs.
};

}  // namespace kv
