// The kvd server: a Node together with its peer, client and admin ports. server/main.cc runs it.
//
// The admin port opens immediately, the peer port once the data directory is locked, and the client
// port once the process is a cluster member. They close in reverse order.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "absl/status/status.h"
#include "base/mutex.h"
#include "base/runtime/thread_runtime.h"
#include "server/api/admin/admin_server.h"
#include "server/api/admin/metrics.h"
#include "server/api/services/services.h"
#include "server/api/services/waiting_port.h"
#include "server/app/auth_loader.h"
#include "server/app/backup_store.h"
#include "server/app/config/config.h"
#include "server/app/cpu_meter.h"
#include "server/app/default_auth.h"
#include "server/app/directory_watch.h"
#include "server/app/platform.h"
#include "server/app/port_security.h"
#include "server/member/cluster/shutdown_driver.h"
#include "server/member/node.h"
#include "server/member/process_hooks.h"
#include "server/ops/monitor/monitor.h"
#include "server/ops/tracing/span_exporter.h"
#include "server/replica/peers/peer_network.h"

namespace kv {

class Server final : private ProcessHooks {
 public:
  // Calls `ended` at most once, from any thread, after logging why the process has to exit. The
  // exit status is 1 if startup failed, 2 if the settings or the binary are incompatible with the
  // data directory, and 0 if the member was removed from its cluster. `ended` must not block. A
  // failed disk write exits immediately instead. The log must already be open (process_log.h).
  Server(Config config, std::function<void(int exit_status)> ended);
  ~Server() override;
  Server(const Server&) = delete;
  Server& operator=(const Server&) = delete;

  // Returns once the admin port is open and continues in the background. The log line "ready to
  // serve client requests" marks the end of the startup.
  absl::Status Start();

  // Applies and logs changes to the reloadable settings (Flag::reloadable). Don't call after Stop.
  void Reload(const Config& now);

  // Shuts down in the background and then calls `stopped` from another thread. If configured
  // (ShutdownPolicy), it first waits until the leader allows this member to restart. It then
  // finishes in-flight requests, leaves the cluster if it was scaled down, transfers leadership and
  // closes the Raft log. Call once, in any state. Acknowledged writes are safe even if the process
  // is killed instead.
  void Stop(std::function<void()> stopped);
  // Cuts short the initial wait of Stop. Returns false if Stop is not waiting.
  bool SkipWaits();

 private:
  enum class Phase {
    kRunning,
    kWaiting,  // Stop was called, and `shutdown_driver_` decides when the shutdown begins.
    kShuttingDown,
  };

  // These implement ProcessHooks, and are called by `node_`.
  void Log(LineLevel level, std::string_view line) override;
  void Fatal(std::string_view message) override;
  void DiskFull(std::string_view message) override;
  void Removed(std::string_view message) override;
  void Restart(std::string_view message) override;
  absl::Status OnDiskLocked() override;
  std::string WhyPeerPortIsWeaker(bool auth_enabled) const override {
    return security_.WhyPeerPortIsWeaker(auth_enabled);
  }
  void OnSuperseded() override;

  api::AdminOptions MakeAdminOptions();
  api::AdminHandlers MakeHandlers();
  NodeConfig MakeNodeConfig();
  PeerNetworkOptions MakeNetworkOptions();
  void OpenWaitingPort();
  std::string Waits() const;
  void ReadClusterJson(api::Done<std::string> done);
  void OnStarted(absl::Status status);
  void DecideAuthAndServe();
  void Serve();
  void StopServing();
  void AwaitLeader();
  void End(const absl::Status& status);
  void RestartForFullDisk(std::string_view error) const;
  void ShutDown(std::function<void()> stopped);
  void DrainClients();
  void StopAll();
  void WatchDisk();

  const Config config_;
  const std::function<void(int exit_status)> ended_;
  std::vector<std::string> warnings_ = config_.warnings;  // Reload does not log these again.
  Mutex mutex_;
  Variables shown_reloadable_ ABSL_GUARDED_BY(mutex_) = config_.shown_reloadable;
  std::atomic<Phase> phase_ = Phase::kRunning;
  std::atomic<bool> serving_ = false;
  std::atomic<bool> failed_ = false;
  ThreadRuntime runtime_{config_.busy_poll.value_or(false)};
  absl::Duration disk_hang_logged_at_ = -absl::InfiniteDuration();  // Used on `disk_loop_` only.
  CpuMeter cpu_;
  // DirectoryWatch::Check may block on the disk, so it has its own loop, `directory_loop_`.
  DirectoryWatch directory_{config_};
  const std::unique_ptr<Loop> directory_loop_ = runtime_.NewSequence("directory-watch");
  // WatchDisk has its own loop, so that it keeps running while a hung disk blocks other loops. The
  // loop is declared here so that it also runs while the fields below are being destroyed.
  const std::unique_ptr<Loop> disk_loop_ = runtime_.NewSequence("disk-watch");
  api::Metrics metrics_;
  std::unique_ptr<tracing::SpanExporter> spans_;  // Start sets it, if distributed tracing is on.
  Platform platform_{&runtime_, config_};
  PortSecurity security_;
  // Shared by the client and admin ports. The peer port has its own budget.
  const std::shared_ptr<api::MemoryBudget> client_memory_ =
      std::make_shared<api::MemoryBudget>(config_.services.http.memory_bytes_max);
  api::AdminServer admin_;
  PeerNetwork network_;
  AuthLoader auth_loader_{&runtime_, &config_.services.auth, &platform_};
  DefaultAuth default_auth_{&runtime_, config_.data_dir};
  BackupStore backup_store_{config_};
  std::atomic<bool> removed_ = false;
  std::atomic<bool> drained_ = false;
  Node node_;

  // After Start, the next five fields are used only on `loop_`.
  api::Options options_ = config_.services;  // A copy, because Reload changes the quota.
  std::unique_ptr<api::Activity> activity_;
  std::unique_ptr<api::Monitor> monitor_;
  std::unique_ptr<api::Services> services_;
  std::unique_ptr<api::WaitingPort> waiting_port_;

  std::unique_ptr<Loop> loop_;
  std::unique_ptr<cluster::ShutdownDriver> shutdown_driver_;  // Set before Phase::kWaiting begins.
};

}  // namespace kv
