// Disaster recovery rules that decide which disk or backup has the newest data after quorum loss.
// kvctl builds its recovery plan from these rules, and the server uses them to validate
// --force-new-cluster and automatic restores, so it accepts whatever the plan recommends.
//
// All functions are pure. Returned pointers point into the arguments.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/entry.h"
#include "proto/kvd/v1/admin.pb.h"

namespace kv::recovery {

using Facts = kvd::v1::RecoveryFactsResponse;
using Process = Facts::Process;
using Backup = Facts::Backup;
using Disk = kvd::v1::NodeStatusResponse;  // The status of a process that has a `log`.
using Ancestors = google::protobuf::RepeatedPtrField<kvd::v1::Ancestor>;

// Suffix of --force-new-cluster that accepts losing newer data on other disks and in the backup.
inline constexpr std::string_view kDiscardNewer = ":discard-newer";
// Returns the part after "NAME=" of a --force-new-cluster value that `disk` has not yet rejected.
std::string NewForceRequest(const Disk& disk, uint64_t given_up, std::string_view suffix);

// Returns the position of the last log entry of a Disk or a Backup.
template <typename Source>
Position LastOf(const Source& source) {
  return {.index = source.log().last_index(), .term = source.log().last_term()};
}

// Returns the entry for `cluster_id`, or null.
const kvd::v1::Ancestor* FindAncestor(const Ancestors& ancestors, uint64_t cluster_id);

// Returns the disks that a recovery can use. Abandoned disks count only if there are no others.
std::vector<const Disk*> ResponsesWithLog(const Facts& facts);
// Returns the disk that has the newest log of `cluster_id`, or null.
const Disk* NewestDisk(const Facts& facts, uint64_t cluster_id);

// Returns the readable backups that have no readable successor, most recently written first. kvd
// restores a backup automatically only if there is exactly one candidate.
std::vector<Backup> RestoreCandidates(const Facts& facts);
// Example: "cluster 1f2e (revision 9 at 2026-01-31T12:00:00Z)", with its source if that is known.
std::string DescribeBackup(const Backup& backup);

// Whether the cluster's backup has several timelines, and `backup` may not match the disks.
bool HasForked(const Facts& facts, const Backup& backup);
// Whether `backup` is a forked timeline of the disk's cluster, and reaches beyond the disk's log.
bool IsNewerTimeline(const Facts& facts, const Backup& backup, const Disk& disk);
// Returns the backup of the disk's cluster if it has a committed entry that is missing from the
// disk's log, and null otherwise.
const Backup* NewerBackup(const Facts& facts, const Disk& disk);
// Returns the newest backup of a cluster that replaced `cluster_id` in a forced recovery, or null.
const Backup* BackupOfSuccessor(const Facts& facts, uint64_t cluster_id);

}  // namespace kv::recovery
