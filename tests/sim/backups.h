// The continuous backup of a random run: the object store with its faults, the keys, and each
// machine's time of day.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <string>

#include "tests/sim/backup_checker.h"
#include "tests/sim/swarm.h"

namespace kv::sim {

class Backups {
 public:
  // Construct it before the first member starts, and destroy it after the cluster.
  Backups(Cluster* cluster, const Operations* history, const BackupsOptions& options);
  ~Backups();

  void Start();  // The faults, and the restores in between.
  void Heal();

  // After Heal. `meanwhile` is called after each event.
  void AwaitVerified(const std::function<void()>& meanwhile);
  void CheckIdle(const std::function<void()>& meanwhile);  // The cluster must be idle.
  void CheckTampering();  // It must be the last check of the backup.
  BackupChecker& checker() { return checker_; }

 private:
  class Access;
  Access& AccessOf(const Host& host);
  void Configure(const Host& host, NodeConfig& config);
  absl::Status Verify(Access& access, absl::Duration clock_correction,
                      const std::function<bool()>& wanted);
  void AddKey();
  void NextFault();
  void DoFault(Host& host, Time until);
  void WatchJournals();
  bool HasCaughtUp();

  Cluster& cluster_;
  Scheduler& scheduler_;
  const BackupsOptions options_;
  std::string key_file_;
  backup::Keyring keys_;
  BackupChecker checker_;
  std::map<int, std::unique_ptr<Access>> accesses_;  // By the number of the host.
  bool faulty_ = false;
  Time full_until_ = 0;
  Time late_until_ = 0;  // All requests that have failed take effect by then, or never.
  uint64_t heads_ = 0;   // How often the head was written.
};

}  // namespace kv::sim
