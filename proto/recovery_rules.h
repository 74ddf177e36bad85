// The rules that decide which disk or backup has the newest data of a lost cluster. kvctl builds
// its recovery plan with them, and the server checks --force-new-cluster and automatic restores
// with them, so the server accepts what the plan advises.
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
// Returns the part after "NAME=" of a --force-new-cluster value that `disk` has not refused before.
std::string NewOrder(const Disk& disk, uint64_t given_up, std::string_view suffix);

// The last log entry of a Disk or a Backup.
template <typename Source>
Position LastOf(const Source& source) {
  return {.index = source.log().last_index(), .term = source.log().last_term()};
}

// Returns the entry for `cluster_id`, or null.
const kvd::v1::Ancestor* FindAncestor(const Ancestors& ancestors, uint64_t cluster_id);

// The disks that a recovery can use. Those that were given up count only if there are no others.
std::vector<const Disk*> DisksAmong(const Facts& facts);
// The disk of this cluster that has the newest log, or null.
const Disk* NewestDisk(const Facts& facts, uint64_t cluster_id);

// The readable backups that no other readable one continues, the most recently written first. kvd
// may choose a backup by itself only if there is exactly one.
std::vector<Backup> RestoreCandidates(const Facts& facts);
// Example: "cluster 1f2e (revision 9 at 2026-01-31T12:00:00Z)", with its source if that is known.
std::string DescribeBackup(const Backup& backup);

// Whether the cluster's backup has several timelines, and `backup` may not match the disks.
bool HasForked(const Facts& facts, const Backup& backup);
// Whether `backup` is a forked timeline of the disk's cluster, and reaches beyond the disk's log.
bool IsNewerTimeline(const Facts& facts, const Backup& backup, const Disk& disk);
// The backup of the disk's cluster, if it has a committed entry that the disk's whole log lacks.
// Otherwise null.
const Backup* NewerBackup(const Facts& facts, const Disk& disk);
// The newest backup of a cluster that has replaced `cluster_id` by a forced recovery, or null.
const Backup* BackupOfSuccessor(const Facts& facts, uint64_t cluster_id);

}  // namespace kv::recovery
