// The contents of the simulated object store, and the properties of the backup in it.
//
// It sees each change of an object, and compares it with the committed log. It ends the run at the
// first violation. README.md lists the properties.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "server/ops/backup/replay.h"
#include "tests/sim/cluster.h"
#include "tests/support/memory_store.h"

namespace kv::sim {

absl::Time TimeOfDay(Time time);  // As a true clock shows it.

// A disk without faults, for a state that belongs to no member.
struct ScratchDisk {
  backup::ReplayOptions ForReplay(const Cluster& cluster);
  // Returns a state machine on this disk that is ready for the first entry of the cluster's log.
  std::unique_ptr<KvStateMachine> NewMachine(Cluster& cluster);

  Scheduler scheduler{0};
  SimDisk disk{&scheduler, /*real_rocksdb=*/false};
};

class BackupChecker {
 public:
  // The pointers outlive this object.
  BackupChecker(Cluster* cluster, const Operations* history, const backup::Keyring* keys,
                absl::Duration retention)
      : cluster_(*cluster),
        log_(cluster->invariants()),
        history_(*history),
        keys_(*keys),
        retention_(retention) {}

  ObjectStore& contents() { return store_; }                                 // Only to read.
  void Change(const std::string& object, std::optional<std::string> bytes);  // Nothing: deletes it.
  // A clock is wrong by so much. From now on, the properties about times allow for that.
  void AllowClockError(absl::Duration error);

  // Deletes, empties or forges some objects. From now on, the changes of members are not checked,
  // and their deletions have no effect.
  void Tamper();
  bool tampered() const { return tampered_; }
  void CheckStatus(const Host& host);  // What its status calls restorable must restore.

  void RestoreSomePoint();
  void RestoreAllEnds();  // Only when the backup has caught up.
  // Compares all uploaded entries and restored states with those that the committed log produces.
  void CompareWithLog();

  const backup::BackupHead& head() const { return head_; }
  Index verified_through() const { return verified_.through; }
  Time last_upload() const { return last_upload_; }  // Of a segment or an early base.

 private:
  using Indexes = std::vector<bool>;  // A set of log indexes.
  struct StoredBase {
    backup::Base base;
    std::vector<std::string> files;
    Time since = 0;
    bool overdue = false;  // It arrived later than the retention allows, and may lack files.
  };
  struct Restored {
    std::vector<Row> rows;
    uint32_t hash = 0;
  };

  backup::Repository Open() { return {&store_, cluster_.id(), keys_}; }
  Time LastSent(Index index) const;
  void CheckComplete(Index index, absl::Time time, std::string_view what) const;
  void CheckPoint(const backup::Point& point, std::optional<uint64_t> digest = {});
  void OnSegment(const std::string& name);
  void OnBase(const std::string& name);
  void OnVerification(const std::string& name);
  void OnHead();
  void OnDeleted(const std::string& name);
  Indexes Restorable() const;
  bool IsExpired(Time time) const;
  void Restore(backup::Planner planner, const backup::Target& target);

  Cluster& cluster_;
  const InvariantChecker& log_;
  const Operations& history_;
  const backup::Keyring& keys_;
  const absl::Duration retention_;
  absl::Duration clock_error_;
  test::MemoryStore store_;
  std::string folder_;
  Time last_upload_ = 0;
  bool tampered_ = false;

  // The objects that exist.
  backup::BackupHead head_;
  std::map<std::string, StoredBase> bases_;
  std::map<std::string, backup::Segment> segments_;
  backup::Verification verified_;  // The newest.
  bool verified_in_time_ = false;  // No member could have decided to delete its base before.

  // What was ever uploaded or restored, by index.
  std::set<Index> entry_indexes_;
  std::set<Index> base_indexes_;
  std::map<Index, std::set<Revision>> revisions_;
  std::map<Index, std::set<uint64_t>> digests_;
  std::map<Index, std::vector<Restored>> restored_;
};

}  // namespace kv::sim
