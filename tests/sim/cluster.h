// A simulated cluster: several complete members in one thread. Each is the Node and the services of
// production on a simulated disk, network and clock.
//
// A Host is a machine with a disk. A Process is one run of a member on it. Every fault that can
// happen to them is a function of Cluster. The random runs draw faults; the scenarios call them.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "proto/kvd/v1/admin.pb.h"
#include "server/kv/watch/watch_hub.h"
#include "server/member/cluster/shutdown_driver.h"
#include "server/member/node.h"
#include "tests/sim/invariants.h"
#include "tests/sim/member_port.h"
#include "tests/sim/platform.h"
#include "tests/sim/scheduler.h"
#include "tests/sim/sim_disk.h"
#include "tests/sim/sim_network.h"

namespace kv::sim {

struct ClusterOptions {
  int voters = 3;
  uint64_t seed = 1;
  absl::Duration tick = absl::Milliseconds(100);
  raft::Options raft;
  size_t flush_log_bytes = size_t{1} << 20;
  size_t inflight_bytes_max = size_t{64} << 20;
  uint64_t flush_by_itself_one_in = 0;  // See SimDisk::FlushByItself.
  SimRuntime::Delays delays{};
  WireOptions wire;
  WatchHubOptions watch;
  Time watch_progress_interval = 600 * kSecond;
  PortOptions port;
  Time state_check_interval = 60 * kSecond;
  Time acknowledged_interval = 10 * kSecond;  // Between records of what members have acknowledged.
  uint64_t thorough = 64;  // One in so many checks of a core checks all of its invariants.
  bool real_rocksdb = false;
  bool real_links = false;  // Members are connected by the code of server/replica/peers.
  size_t outbox_bytes_max = size_t{32} << 20;  // With real links.
  // Hosts are pods named kvd-0, kvd-1, …. They discover each other and manage their membership
  // themselves, as the simulated platform tells them. The cluster begins without hosts (pods.h).
  bool pods = false;
  bool join = false;   // Not for pods: the hosts are started with --join, not --initial-cluster.
  bool marker = true;  // Pods only: the platform stores a cluster marker.
  // Pods have three voters and standbys. Otherwise the learners of TargetFor are standbys.
  bool standbys = false;
  size_t max_initial_members = 3;  // With `pods` or `join`.
  // An operator may create further clusters. Each of them gets an InvariantChecker of its own.
  bool recoveries = false;
  bool trace = false;
  bool trace_wire = false;  // The timeline also shows every envelope.
  // Of the members. The default plays the next release.
  uint32_t max_cluster_version = kMaxClusterVersion + 1;
  std::vector<uint32_t> leader_priorities;  // Of the first hosts. Other hosts have the default.
  size_t sessions_max = 0;                  // Of one user. 0: kvd's default, which no run reaches.
  // If set, members run with --auth-users-file=users, and read their files with it.
  std::function<absl::StatusOr<std::string>(int host, const std::string& path)> read_file = {};
};

SessionLimits SessionLimitsOf(const ClusterOptions& options);

struct Host;

// One run of a member on a host.
struct Process {
  uint64_t number = 0;  // Unique within the run.
  std::unique_ptr<cluster::ShutdownDriver> terminating;
  Host* host = nullptr;
  std::unique_ptr<SimRuntime> runtime;
  std::unique_ptr<Network> network;
  std::function<void()> unplug;  // Nothing is sent or received any more.
  std::unique_ptr<ProcessHooks> hooks;
  std::unique_ptr<Node> node;
  std::unique_ptr<MemberPort> port;  // Null until it serves.
  std::optional<absl::Status> started;
  std::vector<int> listed;  // The numbers of the hosts in its --initial-cluster.
  uint32_t priority = 0;    // Its --leader-priority.
  bool stopping = false;
  bool starved = false;  // See Cluster::Starve.
  Life life;

  bool serving() const { return started && started->ok(); }
};

// A machine: an address, a disk, and the process that runs on it.
struct Host {
  int number = 0;
  std::string name;
  std::string url;
  MemberId id = 0;   // 0 until it is a member.
  std::string uuid;  // Of the disk. Empty for founders.
  std::unique_ptr<SimDisk> disk;
  std::unique_ptr<Process> process;  // Null: down.
  std::string refusal;               // Why it could not start, or why it ended itself.
  bool initial_member = false;
  bool joins = false;  // Added through the API: its blank disk joins with the member's record.
  bool dies_installing = false;      // Crash it, once, when its state is ahead of its log.
  bool rotten = false;               // Its disk is damaged or old: it may refuse to start.
  bool corrupt = false;              // It may report damage.
  bool retired = false;              // It never starts again.
  uint64_t disk_bytes = 0;           // Size of its disk, as far as the API knows. 0: no limit.
  int election_ticks = 0;            // From its next start on. 0: as ClusterOptions says.
  uint32_t max_cluster_version = 0;  // Likewise.

  bool up() const { return process != nullptr; }
  bool serving() const { return process != nullptr && process->serving(); }
  Replica& replica() const { return process->node->replica(); }
  KvStateMachine& machine() const { return process->node->machine(); }
  KvStore& store() const { return process->node->store(); }
  KvBackend& backend() const { return process->node->backend(); }
  MemberPort& port() const { return *process->port; }
  const raft::Core& core() const { return replica().core(); }
  kvd::v1::ContinuousBackup BackupStatus() const {  // Empty if there is no continuous backup.
    kvd::v1::MemberStatus status;
    process->node->DescribeTasks(status);
    return status.backup();
  }
};

class Cluster {
 public:
  explicit Cluster(const ClusterOptions& options);
  ~Cluster();
  Cluster(const Cluster&) = delete;
  Cluster& operator=(const Cluster&) = delete;

  // Starts the founders and waits until all are members and one is leader.
  void Found(Time limit = 120 * kSecond);

  // May change the settings of each process that starts.
  std::function<void(const Host&, NodeConfig&)> configure;

  uint64_t id() const { return cluster_id_; }  // 0 until a member serves.
  Scheduler& scheduler() { return scheduler_; }
  Wire& wire() { return wire_; }
  InvariantChecker& invariants() { return invariants_; }
  SimPlatform& platform() { return platform_; }
  const ClusterOptions& options() const { return options_; }
  uint64_t dropped_envelopes() const { return dropped_envelopes_; }  // By real links.
  std::deque<Host>& hosts() { return hosts_; }
  Host& host(int number) { return hosts_[static_cast<size_t>(number) - 1]; }
  Host* HostOf(MemberId id);
  Host* DrawServing();  // A random host. Null: the one that was drawn does not serve.
  // Sets the quota of the member on `host`, which must be serving. 0: no quota.
  void SetQuota(Host& host, int64_t bytes);
  // The same for the size of its disk.
  void SetDiskSize(Host& host, uint64_t bytes);
  // The leader with the newest term that has committed an entry in its term. Null: there is none.
  Host* Leader();
  Host& AwaitLeader(Time limit = 60 * kSecond);
  Time election_timeout() const;

  // Faults of processes and machines.
  void Start(Host& host);
  void Crash(Host& host);      // Kills the process. The machine's page cache survives.
  void LosePower(Host& host);  // Also loses everything that was not synced.
  // Lets the process alternately wait and run for these times, until its `starved` is cleared.
  void Starve(Host& host, Time waits, Time runs);
  // Runs `task` after `delay`, unless the current process of `host` has ended by then.
  void AfterIfAlive(Host& host, Time delay, std::function<void(Host&)> task);
  // Replaces the disk of `host`, which must be down, by an older copy of it.
  void PutBack(Host& host, std::unique_ptr<SimDisk> disk);
  // The same with a blank disk.
  void ReplaceDisk(Host& host);
  // The bytes of a backup of `host`, which must be serving.
  std::string TakeBackup(Host& host);
  // Replaces the disk of `host`, which must be down, by one on which the backup was restored.
  void Restore(Host& host, std::string_view backup, uint64_t bump);
  // Stops the process in an orderly way. A second call kills it.
  void Stop(Host& host, absl::Duration drain);
  // Sends SIGTERM to a pod. It leaves the cluster or waits for a permit, as the platform's member
  // count says, and then stops. `said` gets the lines that it logs about that.
  void Terminate(Host& host, std::function<void(std::string_view line)> said);

  // Adds a machine with an empty disk and a member id, to be added to the cluster as a learner.
  // `at`: it takes over the URL of that host, which must be retired.
  Host& AddHost(Host* at = nullptr);
  // Adds a machine with a blank disk. It stays `retired` until the API has added its member.
  Host& AddJoiner();
  // Writes the files of a new member to the disk of `host`. The cluster need not know it yet.
  void MakeMember(Host& host);
  raft::MemberTarget TargetFor(const Host& host, raft::TargetRole role) const;

  // Ends the random stalls of all loops.
  void CalmLoops();

  // Cut links in both directions.
  void Isolate(const Host& host);
  void CutBetween(const Host& a, const Host& b);

  // Whether a quorum with intact disks remains without the `lost` hosts, in every configuration
  // that may be in force.
  bool SurvivesWithout(const std::vector<const Host*>& lost);

  // Runs until `happened` returns true. Fails the run, with `what` in the message, after `limit`.
  void Await(std::string_view what, const std::function<bool()>& happened, Time limit);

  // The same, for events that need the slowest member to catch up. With a small window and a slow
  // link that can take any time, so `limit` starts again whenever a member has applied an entry,
  // or the logs differ less than before.
  void AwaitCaughtUp(std::string_view what, const std::function<bool()>& happened, Time limit);

  // Adds a line to the timeline that a failure prints. Check `tracing()` before you build `text`.
  bool tracing() const { return options_.trace; }
  void Note(const Host* host, std::string text);
  std::string Timeline() const;

 private:
  class Hooks;

  void Connect(const Host& host, Process& process);
  void Serve(Host& host);
  NodeConfig ConfigOf(const Host& host, Process* process);
  [[noreturn]] void FailWait(std::string_view what, Time limit);
  void Exit(const Process& process, std::string_view reason);  // The process exits by itself.
  void CrashInNextEvent(const Process& process);
  void End(Host& host);
  void After(SimLoop& loop);
  void Recognize(Process& process);
  void CheckOldReleaseCanStart(const Host& host);
  void DieIfInstalling(const Process& process);
  InvariantChecker& InvariantsOf(Node& node);
  const SimDisk* DiskOf(MemberId id);

  const ClusterOptions options_;
  SimRuntime::Delays delays_;
  Scheduler scheduler_;
  Wire wire_;
  InvariantChecker invariants_;
  std::map<uint64_t, InvariantChecker> later_invariants_;  // By cluster id.
  SimPlatform platform_;
  std::deque<Host> hosts_;
  std::vector<std::unique_ptr<Process>> dying_;
  uint64_t processes_ = 0;
  uint64_t dropped_envelopes_ = 0;
  bool bootstrapped_ = false;
  uint64_t cluster_id_ = 0;
  std::deque<std::string> timeline_;
  std::vector<std::unique_ptr<SimDisk>> replaced_disks_;
};

}  // namespace kv::sim
