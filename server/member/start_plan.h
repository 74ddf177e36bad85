// Decides what a start does with its data directory. Pure. Startup executes the plan, and
// `kvd --dry-run` prints it. docs/startup.md has the diagram.
//
// Two properties hold for all facts: a start that refuses or halts changes no data, and no plan
// deletes what an operator has supplied unless the member was made from it.
#pragma once

#include <string>
#include <string_view>

#include "server/member/cluster/recovery_facts.h"
#include "server/member/disk_facts.h"

namespace kv {

// How a blank disk becomes a member, if MemberOptions::initial_cluster lists its peers.
struct BootstrapSettings {
  std::string token;            // --initial-cluster-token. Discovery uses it too.
  bool cluster_exists = false;  // --initial-cluster-state=existing
  // An error if --initial-cluster does not list this member correctly. Only blank disks need it.
  absl::Status initial_cluster_error;
};

// All options that decide what a start does.
struct StartOptions {
  MemberOptions member;
  StorageOptions storage;
  BootstrapSettings bootstrap;
  RestoreSettings restore;
  cluster::ForceOptions force;
};

struct StartPlan {
  enum class Step {
    kRefuse,      // Exit with `exit_status`.
    kHalt,        // Stay up, report the reason, and inspect the disk again until the plan changes.
    kAwaitSpace,  // Like kHalt, but wait for free space.
    kConvert,     // Make etcd's data a restored backup, and plan again.
    kGiveUp,      // Move an unused cluster of one aside, and plan again.
    kBootstrap,   // Found or join a cluster, and create log and state.
    kRejoin,      // Keep the data until a leader admits the disk as a new member.
    kForce,       // Ask the other members, and then continue alone (cluster/force.h).
    kResume,      // Run as the same member.
  };
  Step step = Step::kRefuse;
  std::string reason;
  int exit_status = 1;  // See main.cc.
  bool corruption_confirmed =
      false;                     // The disk counts as STALE, although its identity is unchanged.
  bool unreadable = false;       // The content of the disk is unknown.
  bool removes_restore = false;  // Delete restore/ and restore.part/, which kvd has left.

  bool acts() const { return step > Step::kAwaitSpace; }  // Otherwise no data may change.
  friend bool operator==(const StartPlan&, const StartPlan&) = default;
};
std::string_view ToString(StartPlan::Step step);

// All inspections of the last `failing_for` have found a DiskFacts::voting_error of this kind.
StartPlan DecideStart(const DiskFacts& facts, const StartOptions& config,
                      absl::Duration failing_for);
// The advice for the operator of a STALE disk.
std::string StaleNextStep(const cluster::Identity& identity, const MemberOptions& member,
                          const StorageOptions& storage);
// The error and the advice for a disk with Identity::claimed_by (probation.h).
std::string DescribeClaim(const cluster::Identity& identity, const MemberOptions& member,
                          const StorageOptions& storage);

// Whether blank disks must read the continuous backup before they found a cluster.
bool MustAskBackup(const RestoreSettings& restore);
// Decides what they may do beside `seen.backups`, which have been equal for `unchanged_for`.
cluster::BackupVerdict DecideBesideBackup(const DiskFacts& facts,
                                          const cluster::RecoveryFacts& seen,
                                          const StartOptions& config, absl::Duration unchanged_for);

}  // namespace kv
