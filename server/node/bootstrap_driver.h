// BootstrapDriver carries out what Bootstrap decides: it stores the identity, sends requests to
// other processes, reads what the platform says, and answers Hello and Prepare.
//
// Everything runs on the node's loop; only the sync of an identity blocks. Once the disk is a
// member, the driver only answers, for as long as the process lives: founders that missed the
// commit learn it from a Hello. Its owner calls Close, then destroys the loop, then the driver.
// Requests that arrive after Close get the error "the member is stopping".
#pragma once

#include <atomic>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/functional/any_invocable.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "server/cluster/bootstrap.h"
#include "server/replica/network.h"
#include "server/replica/serve_on_loop.h"
#include "server/runtime/loop_handle.h"
#include "server/runtime/runtime.h"

namespace kv::cluster {

class BootstrapDriver {
 public:
  struct Parts {
    Runtime* runtime = nullptr;
    Network* network = nullptr;
    Loop* loop = nullptr;                                  // Outlives the driver's tasks.
    std::function<absl::Status(const Identity&)> persist;  // Stores the identity durably.
    DesiredSource* desired = nullptr;  // Null if the platform provides no count.
    NamesSource* names = nullptr;      // Null if the platform provides no names.
    MarkerStore* marker = nullptr;     // Null unless Discovery::has_marker is set.
    std::function<void(std::string_view line)> log;
    std::function<void(std::string_view line)> warn;
    // Adds the leader id and the log summary of a running member to a Hello response.
    std::function<void(NodeStatus&)> add_running_status;
    // Called when the disk must become blank, or restore a backup. The driver then stops.
    std::function<void()> begin_anew;
    std::function<void(uint64_t cluster_id)> restore;
    // Called about once a second until the disk is a member, with what it waits for.
    std::function<void(State state, const std::vector<std::string>& waits)> report;
  };
  // Called once, on the loop. OK means that this disk is the member that identity() names. After an
  // error the process must stop. Under discovery, only a disk failure causes an error.
  using Done = absl::AnyInvocable<void(absl::Status) &&>;

  BootstrapDriver(Parts parts, BootstrapOptions options, Identity identity);
  ~BootstrapDriver();
  BootstrapDriver(const BootstrapDriver&) = delete;
  BootstrapDriver& operator=(const BootstrapDriver&) = delete;

  // Starts to answer peers. Founds or joins a cluster if the disk is not a member.
  void Start(Done done);
  // Stops all callbacks. Call it from any thread, before the loop is destroyed.
  void Close();
  // Marks the process as HALTED and reports `reason` periodically. May be called before Start.
  void Halt(std::string reason);
  void OnBackup(BackupVerdict verdict) { CarryOut(bootstrap_->OnBackup(std::move(verdict))); }

  // Gives up a lost cluster. `done` gets the refusal, or the result of writing the marker.
  using Forgotten = absl::AnyInvocable<void(absl::Status) &&>;
  void Forget(uint64_t cluster_id, Forgotten done);

  const Identity& identity() const { return bootstrap_->identity(); }
  // The response to Hello.
  NodeStatus node_status() const;
  std::vector<ListedMember> peers() const { return bootstrap_->peers(); }
  const std::optional<raft::Members>& joined() const { return bootstrap_->joined(); }

 private:
  void Serve(const char* method,
             void (BootstrapDriver::*serve)(const std::string&, PeerCompletion));
  void ServeHello(const std::string& request, PeerCompletion caller);
  void ServePrepare(const std::string& request, PeerCompletion caller);
  void ServeJoin(const std::string& request, PeerCompletion caller);
  void Tick();
  void CarryOut(Bootstrap::Output output, PeerCompletion caller = {});
  void Send(const Bootstrap::Request& request);
  void ReadPlatform(const Bootstrap::Output& output);
  void Report();
  bool IsDone() const;
  void Finish(absl::Status status);

  const Parts parts_;
  const BootstrapOptions options_;
  const std::unique_ptr<Bootstrap> bootstrap_;
  Done done_;
  bool finished_ = false;  // `done_`, `parts_.begin_anew` or `parts_.restore` was called.
  std::atomic<bool> closed_ = false;
  bool ticking_ = false;
  bool reading_desired_ = false;
  bool reading_names_ = false;
  bool reading_marker_ = false;
  std::map<std::string, size_t> url_choices_;  // The index of the URL in use, by peer name.
  absl::Duration reported_;
  absl::Status reported_contradiction_;
  Forgotten forgotten_;  // The callback of Forget, while the marker is being written.
  const std::shared_ptr<LoopHandle> handle_;
};

}  // namespace kv::cluster
