// Pure functions that decide what to do with the data directory at startup. Startup executes the
// resulting plan, and `kvd --dry-run` prints it. See docs/operate/cluster.md#startup-sequence.
//
// Two invariants hold for every input. A plan to exit or halt changes no data. Files supplied by an
// operator are deleted only after the member has been created from them.
#pragma once

#include <string>
#include <string_view>

#include "server/member/cluster/recovery_facts.h"
#include "server/member/disk_facts.h"

namespace kv {

// How an empty node becomes a member when MemberOptions::initial_cluster lists its peers.
struct BootstrapSettings {
  std::string token;            // --initial-cluster-token. Discovery uses it too.
  bool cluster_exists = false;  // --initial-cluster-state=existing
  // Set if --initial-cluster does not list this member correctly. Ignored once the node has data.
  absl::Status initial_cluster_error;
};

// All options that affect the startup plan.
struct StartOptions {
  MemberOptions member;
  StorageOptions storage;
  BootstrapSettings bootstrap;
  RestoreSettings restore;
  cluster::ForceOptions force;
  std::string ignored_protection;  // A security setting that is ignored beside --config-file.
};

struct StartPlan {
  enum class Step {
    kRefuse,      // Exit with `exit_status`.
    kHalt,        // Stay up, report the reason, and inspect the disk again until the plan changes.
    kAwaitSpace,  // Like kHalt, but wait for free space.
    kConvert,     // Convert etcd's data to a backup in restore/, and plan again.
    kGiveUp,      // Move an unused single-member cluster aside, and plan again.
    kBootstrap,   // Bootstrap or join a cluster, and create the log and the state.
    kRejoin,      // Keep the data until a leader accepts this node as a new member.
    kForce,       // Confirm that the others are lost, then continue alone (cluster/force.h).
    kResume,      // Run as the same member.
  };
  Step step = Step::kRefuse;
  std::string reason;
  int exit_status = 1;                // See main.cc.
  bool corruption_confirmed = false;  // Treat the directory as STALE, in memory only.
  bool unreadable = false;            // The content of the disk is unknown.
  bool removes_restore = false;       // Delete leftover restore/ and restore.part/ directories.

  // Whether the plan may change the data directory, as opposed to exiting or waiting.
  bool acts() const { return step > Step::kAwaitSpace; }
  friend bool operator==(const StartPlan&, const StartPlan&) = default;
};
std::string_view ToString(StartPlan::Step step);

// Chooses the next startup step. `failing_for` is how long repeated inspections have found the same
// kind of error in the log or the identity (DiskFacts::voting_error).
StartPlan DecideStart(const DiskFacts& facts, const StartOptions& config,
                      absl::Duration failing_for);
// Returns the instructions for the operator of a STALE data directory.
std::string StaleNextStep(const cluster::Identity& identity, const MemberOptions& member,
                          const StorageOptions& storage);
// Whether --force-new-cluster keeps this member's new cluster although cluster `claimed_by` counts
// it as a member. The flag may name any initial member, so that one value works for all of them.
bool OverridesClaim(const cluster::ForceOptions& force, const cluster::Identity& identity,
                    uint64_t claimed_by);
// Returns the error and instructions for a directory with Identity::claimed_by (probation.h).
std::string DescribeClaim(const cluster::Identity& identity, const MemberOptions& member,
                          const StorageOptions& storage);

// Whether empty nodes must check the continuous backup before they bootstrap a cluster.
bool MustCheckBackup(const RestoreSettings& restore);
// Decides what an empty node may do, based on the continuous backup. `unchanged_for` is how long
// `seen.backups` has stayed the same.
cluster::BackupVerdict DecideFromBackup(const DiskFacts& facts, const cluster::RecoveryFacts& seen,
                                        const StartOptions& config, absl::Duration unchanged_for);

}  // namespace kv
