// Rebuilds a cluster's state from its backup by downloading a base and applying log entries to it.
//
// Replay either reproduces the exact state or fails, because it authenticates every object and
// checks the digest after each batch of entries. Memory use is independent of the state's size. Not
// thread-safe. A disk error while applying entries terminates the process (RequireDisk).
#pragma once

#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "server/kv/kv_state_machine.h"
#include "storage/backup/plan.h"
#include "storage/snapshot/snapshot_file.h"

namespace kv::backup {

struct ReplayOptions {
  rocksdb::Env* env = nullptr;
  std::string directory = {};  // A scratch directory, which Replay empties and later removes.
  Target target = {};
  // If true, also checks the recorded hashes, reads all values, and fails on any corrupt object.
  // Otherwise the replay falls back to other objects, such as an older base.
  bool verify = false;
  std::function<void(const Plan&)> on_plan = [](const Plan&) {};
  OnProgress progress = IgnoreProgress;
  uint32_t max_cluster_version = kMaxClusterVersion;
  OpenDatabase open_database = {};  // If empty, the replay uses RocksDB.
};

class Replay {
 public:
  // Blocks until the state is complete. `planner` must outlive the result.
  static absl::StatusOr<std::unique_ptr<Replay>> Run(Planner& planner,
                                                     const ReplayOptions& options);
  ~Replay();

  // Applies the remaining entries of `segments`, and passes the changes of each new revision to
  // `visit`. An error of `visit` stops the replay. After any error, the state is unusable.
  using OnChanges = std::function<absl::Status(const RevisionEvents&, absl::Time)>;
  absl::Status Continue(const std::vector<Segment>& segments, OnChanges visit);

  const Plan& plan() const { return plan_; }
  const KvStore& store() const { return machine_->store(); }
  KvBackend& backend() { return machine_->backend(); }
  // The revision at which a recorded hash was last compared.
  Revision hashed_revision() const { return hashed_revision_; }
  // Writes a Verification object to the backup, which marks the replayed range as verified.
  absl::Status RecordVerification(absl::Time now) const;

 private:
  struct Changes;

  Replay(Planner& planner, const ReplayOptions& options, Plan plan)
      : planner_(planner), options_(options), plan_(std::move(plan)) {}

  absl::Status Make();
  absl::Status Download(const std::string& path);
  absl::Status OpenBase();
  absl::Status ApplySegment(const Segment& segment);
  absl::Status CompareHash(uint32_t recorded, const std::string& object);
  absl::Status ReadValues();

  Planner& planner_;
  const ReplayOptions options_;
  Plan plan_;
  std::shared_ptr<Changes> changes_;  // Null until Continue is called.
  Revision hashed_revision_ = 0;
  std::deque<absl::AnyInvocable<void() &&>> work_;  // Pending compaction steps of machine_.
  std::unique_ptr<KvStateMachine> machine_;
};

}  // namespace kv::backup
