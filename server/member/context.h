// NodeContext holds what all components of a node share: the member options, the runtime, the
// node's loop, the logger and the status reported to operators.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "base/check.h"
#include "base/mutex.h"
#include "base/runtime/actor.h"
#include "base/runtime/runtime.h"
#include "base/runtime/task.h"
#include "base/status.h"
#include "proto/kvd/v1/admin.pb.h"
#include "server/kv/kv_state_machine.h"
#include "server/kv/lease_manager.h"
#include "server/member/cluster/bootstrap.h"
#include "server/member/cluster/membership_rules.h"
#include "server/member/process_hooks.h"
#include "server/replica/replica.h"
#include "storage/disk/disk_error.h"

namespace kv {

// Who the member is, and how it finds its peers. These are the only options that all parts of a
// node can see. NodeConfig (node.h) has the rest.
struct MemberOptions {
  std::string name = "default";
  std::vector<std::string> peer_urls;  // Advertised to the other members.
  // True if `peer_urls` defaulted to the host name or localhost. In that case, the URLs that the
  // member published earlier take precedence.
  bool peer_urls_are_guessed = false;
  std::vector<std::string> client_urls;  // Advertised to clients.
  std::string version;                   // The release of this build.
  uint32_t max_cluster_version = kMaxClusterVersion;

  std::vector<cluster::ListedMember> initial_cluster;  // Sorted by name. Includes this member.
  // Set if the members find each other instead of using `initial_cluster`. With discovery, a
  // process that finds an inconsistency stays up as HALTED instead of exiting.
  std::optional<cluster::Discovery> discovery;
  // Platform services, or null where the platform has none. They must outlive the node.
  cluster::DesiredCountSource* desired = nullptr;
  cluster::PodNameSource* names = nullptr;
  cluster::BootstrapMarkerStore* marker = nullptr;

  std::function<absl::Time()> now = absl::UnixEpoch;  // The wall clock.

  bool in_stateful_set() const { return discovery && discovery->in_stateful_set(); }
};

// The membership of a process, as an operator sees it.
struct MembershipStatus {
  cluster::State state = cluster::State::kBlank;
  // Why the process is not serving clients yet, or the error that halted it.
  std::vector<std::string> waits;
  std::vector<std::string> warnings;  // Problems that don't prevent serving.
  kvd::v1::DiskHealth disk;
};

// The phase of a node. It moves from kStarting to kRunning, and from either one to kHalted. A
// halted node may return to kStarting, and any phase may move to kStopping. The replica runs from
// kRunning until the node halts or has stopped.
enum class NodePhase { kStarting, kRunning, kHalted, kStopping };

// State shared by a node's components, which run on the loop of `actor`. Node owns it, and it
// outlives them.
class NodeContext {
 public:
  NodeContext(Runtime& node_runtime, Network& node_network, rocksdb::Env* node_env,
              ProcessHooks& hooks, MemberOptions settings)
      : runtime(node_runtime),
        network(node_network),
        env(node_env),
        process(hooks),
        config(std::move(settings)) {}

  void Info(std::string_view line) const { process.Log(LineLevel::kInfo, line); }
  void Warn(std::string_view line) const { process.Log(LineLevel::kWarn, line); }

  NodePhase phase() const { return phase_; }                     // Thread-safe.
  bool active() const { return phase_ <= NodePhase::kRunning; }  // Whether new work may start.
  // Moves to the phase `next`. kStopping is final, so later calls have no effect.
  void Enter(NodePhase next) {
    if (phase_ == NodePhase::kStopping) return;
    KV_CHECK(next >= phase_ || (phase_ == NodePhase::kHalted && next == NodePhase::kStarting));
    phase_ = next;
  }
  // Terminates the process after a disk error. Thread-safe.
  void Fail(const absl::Status& error) const {
    if (IsOutOfDiskSpace(error)) return process.DiskFull(Message(error));
    process.Fatal(Message(error));
  }

  // Runs `task` on the loop after `delay`, unless the node has moved past the phase `last` by then.
  void After(absl::Duration delay, Loop::Task task, NodePhase last = NodePhase::kRunning) {
    actor.loop().PostAfter(delay, [this, last, task = std::move(task)]() mutable {
      if (phase_ <= last) std::move(task)();
    });
  }

  // Coroutine helpers, for use on the loop. The rules in base/runtime/actor.h apply.

  // Like Actor::Spawn, but runs `activity` up to its first suspension before it returns.
  void StartNow(Task<> activity) const {
    std::move(activity).Start([](const absl::Status&) {});
  }

  // Resumes the coroutine after `delay`, or destroys it if the node is past the phase `last` by
  // then.
  auto Sleep(absl::Duration delay, NodePhase last = NodePhase::kRunning) {
    return Await<bool>(
        [=, this](auto done) { After(delay, std::bind_front(std::move(done), true), last); });
  }
  template <typename T, typename Start>
  auto AwaitOnLoop(Start start) {
    return actor.AwaitOnLoop<T>(start);
  }
  auto ReadMarker() {  // Requires `config.marker`.
    return AwaitOnLoop<absl::StatusOr<cluster::BootstrapMarker>>(
        [this](auto done) { config.marker->Read(std::move(done)); });
  }

  // The status functions are thread-safe.
  void Report(cluster::State state, std::vector<std::string> waits) {
    const MutexLock lock(mutex_);
    status_.state = state;
    status_.waits = std::move(waits);
  }
  void SetWarnings(std::vector<std::string> warnings) {
    const MutexLock lock(mutex_);
    status_.warnings = std::move(warnings);
  }
  void SetDiskHealth(kvd::v1::DiskHealth health) {
    const MutexLock lock(mutex_);
    status_.disk = std::move(health);
  }
  MembershipStatus status() const {
    const MutexLock lock(mutex_);
    return status_;
  }

  Runtime& runtime;
  Network& network;
  rocksdb::Env* const env;
  ProcessHooks& process;
  const MemberOptions config;
  const std::unique_ptr<Executor> read_ahead =
      runtime.NewWorkQueue("read-ahead", ReadAhead::kThreads);
  const std::unique_ptr<Executor> work = runtime.NewWorkQueue("machine-work", /*threads_max=*/2);
  Actor actor{runtime, "node"};

 private:
  std::atomic<NodePhase> phase_ = NodePhase::kStarting;
  mutable Mutex mutex_;
  MembershipStatus status_ ABSL_GUARDED_BY(mutex_);
};

}  // namespace kv
