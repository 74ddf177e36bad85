#include "server/ops/monitor/diagnosis.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cmath>
#include <map>
#include <set>
#include <string>
#include <tuple>
#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/str_split.h"
#include "base/log_limit.h"
#include "base/text.h"
#include "proto/quota_share.h"
#include "server/kv/cluster_version.h"
#include "server/replica/forward.h"
#include "storage/disk/disk_space.h"

namespace kv::api {
namespace {

using Cluster = kvd::v1::ClusterStatusResponse;
using kvd::v1::MemberStatus;
using kvd::v1::Problem;

// Warn above this lag in entries. Some lag is normal, because members report at different times.
constexpr uint64_t kLagWarning = 10'000;
constexpr uint64_t kFullPercent = 80;
// Treat a member as full at this percentage of its limit. Usage rarely reaches 100%, because the
// write that would exceed the limit is rejected.
constexpr uint64_t kAtLimitPercent = 99;
constexpr int64_t kBackupLagIntervals = 6;
constexpr int64_t kHourSeconds = 3600;
constexpr int64_t kCertificateWarningHours = int64_t{14} * 24;  // As in the Prometheus alert.

bool Answers(const MemberStatus& member) { return member.role() != MemberStatus::DOWN; }

// Whether any member knows of a leader.
bool HasLeader(const Cluster& cluster) {
  return std::ranges::count(cluster.members(), 0U, &MemberStatus::leader_id) <
         cluster.members_size();
}

const MemberStatus* FindMember(const Cluster& cluster, MemberId id) {
  const auto found = std::ranges::find(cluster.members(), id, &MemberStatus::id);
  return found == cluster.members().end() ? nullptr : &*found;
}

const MemberStatus& NewestMember(const Cluster& cluster) {
  return *std::ranges::max_element(cluster.members(), {}, &MemberStatus::applied_index);
}

void RemovePrivateWarnings(MemberStatus& member) {
  // Members of 0.4.0 don't say which of their warnings are private.
  constexpr uint32_t kPrivateWarningsVersion = 5;
  const MemberStatus before = member;
  member.clear_warnings();
  member.clear_private_warnings();
  member.clear_disk_hang_warning();
  if (before.machine_version() < kPrivateWarningsVersion) return;
  const std::string& url = before.backup().url();
  for (int i = 0; i < before.warnings_size(); ++i) {
    if (std::ranges::count(before.private_warnings(), i) > 0) continue;
    if (!url.empty() && before.warnings(i).find(url) != std::string::npos) continue;
    if (before.has_disk_hang_warning() && before.disk_hang_warning() == i) {
      member.set_disk_hang_warning(member.warnings_size());
    }
    member.add_warnings(before.warnings(i));
  }
}

// Lists the kvctl commands that `text` has in backticks.
void AddCommands(const std::string& text, Problem& problem) {
  const std::vector<std::string> parts = absl::StrSplit(text, '`');
  for (size_t i = 1; i + 1 < parts.size(); i += 2) {
    if (parts[i].starts_with("kvctl ")) problem.add_commands(parts[i]);
  }
}

// Inserts a problem into `cluster`, keeping the most severe problems first.
void AddProblem(Cluster& cluster, Problem::Severity severity, std::string summary,
                std::string next_step) {
  Problem& problem = *cluster.add_problems();
  problem.set_severity(severity);
  AddCommands(summary, problem);
  AddCommands(next_step, problem);
  problem.set_summary(std::move(summary));
  problem.set_next_step(std::move(next_step));
  for (int i = cluster.problems_size() - 1; i > 0 && cluster.problems(i - 1).severity() < severity;
       --i) {
    cluster.mutable_problems()->SwapElements(i - 1, i);
  }
}

uint64_t PercentOfOwnLimit(const MemberStatus& member) {
  return member.data_bytes_max() == 0 ? 0 : member.data_bytes() * 100 / member.data_bytes_max();
}
// Like PercentOfOwnLimit, but returns 0 for a standby (a learner that serves clients). Its limit
// doesn't block writes, so the operator should not be told to delete data because of it.
uint64_t PercentOfLimit(const MemberStatus& member) {
  return member.standby() ? 0 : PercentOfOwnLimit(member);
}

std::string HowToFreeSpace(const Cluster& cluster, const HistoryShare& history) {
  const int64_t revision =
      std::ranges::max_element(cluster.members(), {}, &MemberStatus::revision)->revision();
  std::string text = "The history is already compacted. ";
  if (revision > history.compacted && history.revision != 0 && history.percent == 0) {
    text =
        fmt::format("History is 0% of the data at revision {}, so compaction alone will not help. ",
                    history.revision);
  } else if (revision > history.compacted) {
    text = history.revision == 0 ? "The share of history in the data is still being measured. "
                                 : fmt::format("History is {}% of the data at revision {}. ",
                                               history.percent, history.revision);
    // Without --physical, the space may not be free yet when the operator disarms the alarm.
    text += fmt::format(
        "To permanently discard all history, run `kvctl compaction {} --physical "
        "--command-timeout=10m`. ",
        revision);
  }
  return text +
         "To free more, find the largest prefixes with `kvctl tree --sizes --depth 3`, delete "
         "keys, and check the status again. Alternatively, enlarge the disk or raise "
         "`--quota-backend-bytes`.";
}

std::string HowToEndSpaceAlarm(const Cluster& cluster, const HistoryShare& history) {
  const uint64_t percent =
      PercentOfLimit(*std::ranges::max_element(cluster.members(), {}, PercentOfLimit));
  if (percent >= kFullPercent) {
    return HowToFreeSpace(cluster, history) + " If the alarm persists, run `kvctl alarm disarm`.";
  }
  return fmt::format(
      "The fullest reachable member now uses only {}% of its limit. Run `kvctl alarm disarm`.",
      percent);
}

void CheckQuorum(Cluster& cluster) {
  const auto count = [&cluster](auto holds) {
    return std::ranges::count_if(cluster.members(), holds);
  };
  if (cluster.spare_voters() < 0) {
    const auto up =
        count([](const MemberStatus& member) { return member.voter() && Answers(member); });
    AddProblem(cluster, Problem::CRITICAL,
               fmt::format("no quorum: only {} of {} voters {}, so writes fail", up,
                           count(&MemberStatus::voter), up == 1 ? "is reachable" : "are reachable"),
               "Start the members that are down. If they are running, check their status too, "
               "because this member may be partitioned from them. If their disks are lost, run "
               "`kvctl recover plan`.");
  } else if (!HasLeader(cluster)) {
    AddProblem(cluster, Problem::CRITICAL, "no leader, so writes wait or fail",
               "An election takes a few seconds. If it takes longer, check the members' disks and "
               "the network between them.");
  }
}

void CheckAlarms(Cluster& cluster, const HistoryShare& history) {
  std::map<std::string, std::vector<std::string>> raised;
  for (const kvd::v1::Alarm& alarm : NewestMember(cluster).alarms()) {
    const MemberStatus* member = FindMember(cluster, alarm.member_id());
    raised[alarm.type()].push_back(member == nullptr ? fmt::format("member {:x}", alarm.member_id())
                                                     : member->name());
  }
  for (auto& [type, names] : raised) {
    std::ranges::sort(names);
    const std::string alarm = fmt::format("alarm {} on {}", type, fmt::join(names, ", "));
    if (type == "NOSPACE") {
      AddProblem(cluster, Problem::CRITICAL,
                 alarm + ": the store is full, so writes that add data fail",
                 HowToEndSpaceAlarm(cluster, history));
    } else if (type == "CORRUPT") {
      AddProblem(cluster, Problem::CRITICAL, alarm + ": the members' data differs, so writes fail",
                 "Copy the data directories of the members that are down, because the leader may "
                 "replace their data. Then start them, so that a majority can repair the member "
                 "that differs. Compare the members with `kvctl endpoint hashkv --cluster`. If all "
                 "agree, run `kvctl alarm disarm`. If they differ or the alarm returns, keep all "
                 "data directories, and restore a backup from before the fault. Members with the "
                 "same hash may be copies of the same corrupt state.");
    }
  }
}

// Whether Raft has recently heard from a member, even if it doesn't answer status requests.
bool IsConnected(const MemberStatus& member, const Cluster& cluster) {
  return std::ranges::any_of(cluster.members(), [&member](const MemberStatus& other) {
    return other.leader_id() == member.id() ||
           std::ranges::count(other.active_follower_ids(), member.id()) > 0;
  });
}

std::string HowToReplaceMember(const raft::Members& members, const MemberStatus& member,
                               const Cluster& cluster) {
  const std::string remove = fmt::format("run `kvctl member remove {:x}`", member.id());
  std::string step = RecordOf(members, member.id()).value_or(MemberRecord()).managed
                         ? " If its disk is lost, start it with an empty disk or volume. It then "
                           "rejoins automatically."
                         : fmt::format(" If it will not return, {} and add a new member.", remove);
  if (member.standby()) step += fmt::format(" If it will not return, {}.", remove);
  const auto is_usable_standby = [](const MemberStatus& each) {
    return each.standby() && Answers(each) && each.disk_health().damage().empty() &&
           PercentOfOwnLimit(each) < 100;
  };
  if (member.voter() && std::ranges::any_of(cluster.members(), is_usable_standby)) {
    step += fmt::format(" To promote a standby in its place, {}.", remove);
  }
  return step;
}

void AddDown(const raft::Members& members, const MemberStatus& member, Cluster& cluster) {
  const MemberStatus* asking = FindMember(cluster, cluster.member_id());
  std::string step = fmt::format(
      "Start the member. If it is running, check its log and that {} can reach its peer port.",
      asking == nullptr ? "this member" : asking->name());
  if (cluster.spare_voters() == 0 && !member.standby()) {
    step.insert(0, "If one more voter fails, writes stop. ");
  }
  if (IsConnected(member, cluster)) {
    step += " It is still replicating, so it may just be starting, moving or overloaded.";
  } else if (cluster.spare_voters() >= 0) {  // Only a quorum can replace the member.
    step += HowToReplaceMember(members, member, cluster);
  }
  AddProblem(cluster, Problem::WARNING,
             fmt::format("{} {} is down", member.standby() ? "standby" : "member", member.name()),
             step);
}

bool LacksRoom(const MemberStatus& member, const Cluster& cluster) {
  const DiskSpace disk{.used = member.disk_used_bytes(), .free = member.disk_free_bytes()};
  return member.disk_health().awaited_free_bytes() > 0 ||
         (disk.total() > 0 && disk.IsTooSmallFor(NewestMember(cluster).data_bytes()));
}

// Whether one member is low on disk space while another is down, so that the quorum may depend on
// the nearly full disk. The operator must not delete keys then, because deletions also use space,
// and filling that disk would lose the quorum.
bool LowDiskStandsInForDownVoter(const Cluster& cluster) {
  const auto is_low_on_space = [&](const MemberStatus& each) {
    return !each.standby() && Answers(each) && LacksRoom(each, cluster);
  };
  const auto is_down = [](const MemberStatus& each) { return !each.standby() && !Answers(each); };
  return std::ranges::any_of(cluster.members(), is_low_on_space) &&
         std::ranges::any_of(cluster.members(), is_down);
}

void AddLackOfRoom(const raft::Members& members, const MemberStatus& member, Cluster& cluster) {
  const auto has_room = [&cluster](MemberId id) {
    return Answers(*FindMember(cluster, id)) && !LacksRoom(*FindMember(cluster, id), cluster);
  };
  // How many more voters with enough disk space may fail. A standby can't endanger the quorum.
  const int spare = member.standby() ? 1 : raft::FailureTolerance(members, has_room);
  std::string step = "Enlarge the disk, or delete other files on it.";
  if (spare < 0 && LowDiskStandsInForDownVoter(cluster)) {
    step +=
        " Alternatively, start the members that are down. Until then, a large deletion can fill "
        "the disk.";
    step.insert(0,
                "A voter is down and the quorum depends on a disk that is low on space, so writes "
                "that add data fail once they have used 25% of its free space, or sooner. ");
  } else if (spare < 0) {
    step.insert(
        0, "Too few voters have enough disk space for a quorum, so writes that add data fail. ");
  }
  if (spare == 0 && Answers(member)) {
    step.insert(0, "If one more voter fails, writes stop before this disk is full. ");
  } else if (spare == 0) {
    step.insert(0, "If one more voter fails, writes stop. ");
  }
  std::string state = fmt::format("low on space: {} MiB used by kvd, {} MiB free",
                                  member.disk_used_bytes() >> 20, member.disk_free_bytes() >> 20);
  if (!Answers(member)) {
    state = fmt::format("full: the member starts automatically once {} MiB are free",
                        member.disk_health().awaited_free_bytes() >> 20);
  }
  AddProblem(cluster, spare < 0 ? Problem::CRITICAL : Problem::WARNING,
             fmt::format("the disk of member {} is {}", member.name(), state), step);
}

void AddCorruption(const MemberStatus& member, Cluster& cluster) {
  const kvd::v1::DiskHealth& disk = member.disk_health();
  AddProblem(cluster, disk.needs_operator() ? Problem::CRITICAL : Problem::WARNING,
             fmt::format("the disk of member {} is corrupt: {}", member.name(), disk.damage()),
             disk.next_step());
}

// Returns the request that is stalling the apply loop on every reachable member, or null.
const kvd::v1::LongRequest* FindStall(const Cluster& cluster) {
  const kvd::v1::LongRequest* request = nullptr;
  for (const MemberStatus& member : cluster.members()) {
    if (!Answers(member)) continue;
    if (request == nullptr) request = &member.long_request();
    if (request->index() == 0 || request->index() != member.long_request().index()) return nullptr;
  }
  return request;
}

void AddStall(const kvd::v1::LongRequest& request, Cluster& cluster) {
  const std::string& user = request.client().user();
  AddProblem(cluster, Problem::CRITICAL,
             fmt::format("writes are blocked because all reachable members are still applying log "
                         "entry {}: a {} request of {} bytes{}",
                         request.index(), request.kind(), request.size(),
                         user.empty() ? "" : " from user " + QuoteForLog(user)),
             "Wait for it to finish, because a restarted member would apply it again. If the "
             "request should be cheap, check the members' disks.");
}

const char* HowToSpeedUp(const kvd::v1::MemberVitals& health_stats) {
  if (health_stats.slow_cause() == "apply") {
    return "Check its disk's read and write performance. If all members are slow, `kvctl top --by "
           "client` shows the load.";
  }
  if (health_stats.slow_cause() == "disk") {
    return "Check for an IOPS limit on its volume, and for other programs using the disk. `kvctl "
           "top --by client` shows the load.";
  }
  if (health_stats.slow_cause() == "link") {
    return "Check the network between it and the other members. If its distance explains the "
           "delay, set its `--slow-member-tolerance` above that delay.";
  }
  return health_stats.processor_throttled() > 0 ? "Raise or remove the CPU limit of its container. "
                                                  "`kvctl top --by client` shows the load."
                                                : "Check for other programs using the CPU on its "
                                                  "host. `kvctl top --by client` shows the load.";
}

void CheckMember(const MemberStatus& member, Cluster& cluster, const HistoryShare& history) {
  const std::string& name = member.name();
  const kvd::v1::MemberVitals& health_stats = member.vitals();
  const bool stall_explains = health_stats.slow_cause() == "apply" && FindStall(cluster) != nullptr;
  if (!health_stats.slow_cause().empty() && !stall_explains) {
    AddProblem(cluster, Problem::WARNING,
               fmt::format("member {} has {}", name, health_stats.slow_description()),
               HowToSpeedUp(health_stats));
  }
  if (member.machine_version() != 0 && member.machine_version() < kMinClusterVersion) {
    AddProblem(cluster, Problem::WARNING,
               fmt::format("member {} runs a release that is too old for the others", name),
               "Stop it, install the release of the other members, and start it again.");
  } else if (member.leader_id() == 0 && cluster.spare_voters() >= 0 && HasLeader(cluster)) {
    AddProblem(
        cluster, Problem::WARNING,
        fmt::format("member {} has no leader, so its clients cannot write", name),
        "If that lasts more than a few seconds, check the network between it and the leader.");
  }
  const uint64_t percent = PercentOfLimit(member);
  if (percent >= kFullPercent && member.alarms().empty() && !LowDiskStandsInForDownVoter(cluster)) {
    const bool at_limit = percent >= kAtLimitPercent;
    AddProblem(cluster, at_limit ? Problem::CRITICAL : Problem::WARNING,
               fmt::format("member {} has used {}% of its storage limit{}", name, percent,
                           at_limit ? ", so writes that add data fail or soon will" : ""),
               HowToFreeSpace(cluster, history));
  }
  if (member.standby() && PercentOfOwnLimit(member) >= kFullPercent && !IsLowOnSpace(cluster)) {
    AddProblem(cluster, Problem::WARNING,
               fmt::format("standby {} has used {}% of its storage limit", name,
                           PercentOfOwnLimit(member)),
               "Give it the same `--quota-backend-bytes` as the voters.");
  }
  if (member.lag() > kLagWarning) {
    AddProblem(cluster, Problem::WARNING,
               fmt::format("member {} is {} log entries behind", name, member.lag()),
               "This is normal after a restart. If `kvctl top` shows that the lag is not "
               "shrinking, check the member's disk, CPU and network.");
  }
  for (const kvd::v1::Certificate& certificate : member.certificates()) {
    const int64_t hours = certificate.seconds_left() / kHourSeconds;
    // Warn only about certificates that expire soon. member.warnings() reports the expired ones.
    if (certificate.seconds_left() < 0 || hours >= kCertificateWarningHours) continue;
    AddProblem(
        cluster, Problem::WARNING,
        fmt::format("the {} certificate of member {} expires in {}", certificate.port(), name,
                    hours < 48 ? fmt::format("less than {} h", hours + 1)
                               : fmt::format("{} days", hours / 24)),
        "Replace the certificate files. kvd reloads them without a restart.");
  }
  if (!member.weak_peer_port().empty()) {
    AddProblem(cluster, Problem::CRITICAL,
               fmt::format("member {} refuses joins, because clients must authenticate but {}",
                           name, member.weak_peer_port()),
               "Until the peer port is protected, a member that loses its disk is not replaced. If "
               "such a member holds up the change, remove it with `kvctl member remove`.");
  }
  for (int i = 0; i < member.warnings_size(); ++i) {
    const bool is_hang = member.has_disk_hang_warning() && member.disk_hang_warning() == i;
    if (is_hang && health_stats.slow_cause() == "disk") continue;  // Already reported above.
    AddProblem(cluster, Problem::WARNING, fmt::format("{}: {}", name, member.warnings(i)), "");
  }
}

void CheckOtherClusters(Cluster& cluster, const kvd::v1::ContinuousBackup& backup) {
  if (!backup.other_clusters().empty()) {
    AddProblem(
        cluster, Problem::WARNING,
        fmt::format("another cluster has uploaded to the same backup URL, {}: {:016x}",
                    backup.url(), fmt::join(backup.other_clusters(), ", ")),
        fmt::format("kvd won't restore either cluster automatically. Find out which one your "
                    "clients use; after a failover, it may be the other. Stop the unused one and "
                    "move its folder out of the backup. This cluster's folder is {:016x}.",
                    backup.timeline()));
  }
  if (!backup.competing_backups().empty()) {
    AddProblem(
        cluster, Problem::WARNING,
        fmt::format("kvd can't restore this cluster automatically, because {} also has backups "
                    "that this cluster doesn't continue: {:016x}",
                    backup.url(), fmt::join(backup.competing_backups(), ", ")),
        "This is expected after restoring an older state. Compare the backups with `kvctl backup "
        "list`, and move the folders with those IDs out of the backup.");
  }
}

void CheckBackup(Cluster& cluster) {
  const MemberStatus& most_advanced =
      *std::ranges::max_element(cluster.members(), {}, [](const MemberStatus& member) {
        return std::tuple(member.has_backup(), member.backup().restorable_revision(),
                          member.backup().uploads(), member.applied_index());
      });
  if (!most_advanced.has_backup()) return;
  *cluster.mutable_backup() = most_advanced.backup();
  const kvd::v1::ContinuousBackup& backup = cluster.backup();
  if (backup.lag_seconds() >
      kBackupLagIntervals * std::max(backup.interval_seconds(), int64_t{5})) {
    AddProblem(cluster, Problem::WARNING,
               backup.restorable_time() == 0
                   ? "the backup has no state that is known to be restorable"
                   : fmt::format("the backup is missing the writes of the last {}",
                                 absl::FormatDuration(absl::Seconds(backup.lag_seconds()))),
               "This is normal while a base is being uploaded. Otherwise check the object store, "
               "and look for `backup:` in the leader's log.");
  }
  if (backup.has_hole()) {
    AddProblem(
        cluster, Problem::WARNING,
        fmt::format("the backup has a gap: some states before revision {} cannot be restored, "
                    "although they are within the retention period",
                    backup.first_revision()),
        "Run `kvctl backup list` with the backup key to see what remains. Look for `backup:` in "
        "the leader's log, and check whether anything else is modifying objects in the store.");
  }
  if (!backup.other_timelines().empty()) {
    AddProblem(
        cluster, Problem::WARNING,
        fmt::format("the backup has forked: this cluster uploads to timeline {:016x}, and a "
                    "diverging history is in {:016x}",
                    backup.timeline(), fmt::join(backup.other_timelines(), ", ")),
        fmt::format("A member was started from a copy of a disk. Stop the cluster that you do not "
                    "want, or give it a different `--backup-url`. Then move its timeline's folder "
                    "out of the backup. To restore this cluster, use `--cluster-id={:x}`.",
                    backup.timeline()));
  }
  CheckOtherClusters(cluster, backup);
  std::map<std::string, std::vector<std::string>> errors;
  for (const MemberStatus& member : cluster.members()) {
    if (!member.backup().error().empty()) errors[member.backup().error()].push_back(member.name());
    if (member.has_backup() || !Answers(member)) continue;
    AddProblem(cluster, Problem::WARNING,
               fmt::format("member {} cannot continue the backup", member.name()),
               "Give it the same `--backup-url` as the other members.");
  }
  for (const auto& [error, names] : errors) {
    AddProblem(cluster, Problem::WARNING,
               fmt::format("backup on {}: {}", fmt::join(names, ", "), error), "");
  }
}

// Warns if several members each believe that they are the only uploader. Comparing their URLs would
// not work: equal paths may be separate disks, and different paths the same one.
void CheckBackupIsShared(Cluster& cluster) {
  // Group the uploaders by timeline (branch of a forked backup), since each rightly has its own.
  std::map<uint64_t, std::vector<std::string>> timelines;
  for (const MemberStatus& member : cluster.members()) {
    const kvd::v1::ContinuousBackup& backup = member.backup();
    if (!backup.uploads_alone()) continue;
    timelines[backup.timeline()].push_back(member.name() + " to " + backup.url());
  }
  for (const auto& [timeline, uploads] : timelines) {
    if (uploads.size() < 2) continue;
    AddProblem(
        cluster, Problem::WARNING,
        fmt::format("members upload separate backups: {}", fmt::join(uploads, ", ")),
        "They do not see each other's files. Give all members the same `--backup-url`. If it "
        "is a directory, mount the same shared file system there on every machine.");
  }
}

size_t CountListed(std::string_view list) {
  std::set<std::string> names;  // A name is repeated for each of its URLs.
  for (const std::string& entry : SplitAtCommas(list)) names.insert(Split(entry, '=').front());
  return names.size();
}

// Warns if --join or --initial-cluster lists too few members. That is dangerous, because a member
// with an empty data directory asks only the listed hosts before it bootstraps a new cluster.
// Comparing counts is enough: if a list names a host that no longer exists, that host doesn't
// answer, which prevents the bootstrap.
void CheckLists(Cluster& cluster) {
  std::set<std::string> all;  // Count names, because a member and its replacement share one.
  std::map<std::string, std::vector<std::string>> lists, initial_members;
  for (const MemberStatus& member : cluster.members()) {
    all.insert(member.name());
    initial_members[member.settings().initial_cluster()].push_back(member.name());
    if (!member.settings().join().empty()) lists[member.settings().join()].push_back(member.name());
  }
  const auto check = [&](const char* flag, size_t listed, const auto& names, const char* step) {
    if (listed >= all.size()) return;
    AddProblem(cluster, Problem::WARNING,
               fmt::format("{} lists only {} of {} members on {}", flag, listed, all.size(),
                           fmt::join(names, " and ")),
               fmt::format("If the listed members lose their disks, they will bootstrap a second, "
                           "empty cluster. {}, and restart the changed members, one at a time.",
                           step));
  };
  for (const auto& [list, names] : initial_members) {
    // A list can bootstrap a cluster only if all the members on it use that same list.
    if (names.size() != CountListed(list)) continue;
    check("--initial-cluster", names.size(), names, "Give them `--initial-cluster-state=existing`");
  }
  for (const auto& [list, names] : lists) {
    check("--join", CountListed(list), names, "List all voters and learners in `--join`");
  }
  if (lists.size() < 2) return;
  std::vector<std::string> parts;
  for (const auto& [list, names] : lists) {
    parts.push_back(fmt::format("{} on {}", list, fmt::join(names, " and ")));
  }
  AddProblem(cluster, Problem::WARNING,
             fmt::format("the members disagree on --join: {}", fmt::join(parts, "; ")),
             "A member that loses its disk contacts only the hosts in its list. Give all members "
             "the same `--join`, and restart the changed ones, one at a time.");
}

// Warns if members disagree on the voter limit. The flags come from the cluster configuration, so
// this also covers members that are down.
void CheckVoterLimits(const raft::Members& members, Cluster& cluster) {
  std::map<std::string, std::vector<std::string>> names_by_flags;
  for (const MemberStatus& member : cluster.members()) {
    const VoterLimit limit = RecordOf(members, member.id()).value_or(MemberRecord()).limit;
    if (limit.max_voters == 0) continue;
    const std::string flags = fmt::format("--max-voters={}{}", limit.max_voters,
                                          limit.standbys ? " --standby-learners" : "");
    names_by_flags[flags].push_back(member.name());
  }
  if (names_by_flags.size() < 2) return;
  std::vector<std::string> parts;
  for (const auto& [flags, names] : names_by_flags) {
    parts.push_back(fmt::format("{} on {}", flags, fmt::join(names, ", ")));
  }
  AddProblem(cluster, Problem::WARNING,
             fmt::format("the members disagree on the voter limit: {}", fmt::join(parts, "; ")),
             "Give all members the same `--max-voters` and `--standby-learners`, and restart the "
             "changed ones, one at a time. During a rolling update, this clears automatically.");
}

}  // namespace

bool IsLowOnSpace(const Cluster& cluster) {
  return std::ranges::any_of(cluster.members(), [](const MemberStatus& member) {
    return PercentOfLimit(member) >= kFullPercent ||
           std::ranges::any_of(member.alarms(),
                               [](const auto& alarm) { return alarm.type() == "NOSPACE"; });
  });
}

void Diagnose(const raft::Members& members, Cluster& cluster, const HistoryShare& history) {
  if (cluster.members().empty()) return;
  const uint64_t commit =
      std::ranges::max_element(cluster.members(), {}, &MemberStatus::commit_index)->commit_index();
  for (MemberStatus& member : *cluster.mutable_members()) {
    if (Answers(member)) member.set_lag(commit - std::min(commit, member.applied_index()));
  }
  cluster.set_spare_voters(raft::FailureTolerance(
      members, [&cluster](MemberId id) { return Answers(*FindMember(cluster, id)); }));
  CheckQuorum(cluster);
  CheckAlarms(cluster, history);
  for (const MemberStatus& member : cluster.members()) {
    if (!member.disk_health().damage().empty()) {
      AddCorruption(member, cluster);
    } else if (!Answers(member) && !LacksRoom(member, cluster)) {
      AddDown(members, member, cluster);
    }
    if (LacksRoom(member, cluster)) AddLackOfRoom(members, member, cluster);
  }
  for (const MemberStatus& member : cluster.members()) {
    if (Answers(member)) CheckMember(member, cluster, history);
  }
  CheckBackup(cluster);
  CheckBackupIsShared(cluster);
  CheckLists(cluster);
  CheckVoterLimits(members, cluster);
}

void DiagnoseClients(Cluster& cluster, bool names_clients) {
  for (MemberStatus& member : *cluster.mutable_members()) {
    if (!names_clients && member.has_long_request()) member.mutable_long_request()->clear_client();
    for (kvd::v1::Refusal& refusal : *member.mutable_refusals()) {
      std::string summary = fmt::format(
          "member {} has recently {} {} because of its limit for {}", member.name(),
          refusal.delayed() ? "delayed" : "rejected",
          refusal.count() == 1 ? "a client" : fmt::format("clients {} times", refusal.count()),
          refusal.limit());
      if (names_clients) {
        const kvd::v1::Client& client = refusal.client();
        summary += "; the last client was " + client.address();
        if (!client.user().empty()) summary += ", user " + QuoteForLog(client.user());
      } else {
        refusal.clear_client();
      }
      AddProblem(cluster, Problem::WARNING, std::move(summary),
                 "Run `kvctl top` to see each client's load. See \"Limits\" in the documentation "
                 "for details.");
    }
  }
  if (const kvd::v1::LongRequest* stall = FindStall(cluster)) AddStall(*stall, cluster);
}

void DiagnoseQuotas(const std::vector<kvd::v1::QuotaStatus>& quotas, bool public_prefixes,
                    Cluster& cluster) {
  const auto full = std::ranges::count_if(
      quotas, [](const auto& quota) { return UsedPercent(quota) >= double{kFullPercent}; });
  if (full == 0) return;
  const kvd::v1::QuotaStatus& fullest = *std::ranges::max_element(quotas, {}, UsedPercent);
  std::string summary = fmt::format(
      "{} uses {:.0f}% of its quota",
      public_prefixes ? "the prefix " + absl::CHexEscape(fullest.quota().prefix()) : "a prefix",
      std::floor(UsedPercent(fullest)));
  if (full > 1) summary += fmt::format("; {} prefixes use {}% or more", full, kFullPercent);
  AddProblem(
      cluster, Problem::WARNING, summary,
      fmt::format("Run `kvctl quota list` to see the usage. Raise the limit {}, or delete keys. "
                  "Deleted and replaced values count until they are compacted.",
                  fullest.declared() ? "in the `quotas` setting" : "with `kvctl quota set`"));
}

kvd::v1::Upgrade DiagnoseUpgrade(const Cluster& cluster, uint32_t cluster_version, bool confirmed) {
  kvd::v1::Upgrade upgrade;
  upgrade.set_machine_version(cluster_version);
  const auto is_newer = [cluster_version](const MemberStatus& member) {
    return member.machine_version() > cluster_version;
  };
  if (std::ranges::none_of(cluster.members(), is_newer)) return upgrade;
  upgrade.set_in_progress(true);
  for (const MemberStatus& member : cluster.members()) {
    if (is_newer(member)) continue;
    upgrade.add_waits_for(member.name());
    // Only a reachable member with the cluster's version proves that a rollback is possible. One
    // that is down may already have been upgraded, and an older one can't read the others' data.
    if (confirmed && Answers(member) && member.machine_version() == cluster_version)
      upgrade.set_rollback_possible(true);
  }
  return upgrade;
}

bool AuthenticatesClients(const Cluster& cluster) {
  return std::ranges::any_of(cluster.members(), [](const MemberStatus& member) {
    return member.settings().authenticates_clients();
  });
}

void RemovePrivateFacts(Cluster& cluster) {
  for (MemberStatus& member : *cluster.mutable_members()) {
    member.clear_settings();
    RemovePrivateWarnings(member);
    member.clear_weak_peer_port();
    if (!member.error().empty()) member.set_error("it is not responding");
    if (member.has_disk_health()) member.mutable_disk_health()->clear_next_step();
    if (!member.has_backup()) continue;
    kvd::v1::ContinuousBackup& backup = *member.mutable_backup();
    backup.clear_url();
    backup.clear_error();
    // The problems that these three cause quote the URL.
    backup.clear_uploads_alone();
    backup.clear_other_clusters();
    backup.clear_competing_backups();
  }
}

void AddHiddenProblems(const Cluster& full, Cluster& cluster) {
  const int hidden = full.problems_size() - cluster.problems_size();
  if (hidden <= 0) return;
  const auto critical = [](const Cluster& each) {
    return std::ranges::count(each.problems(), Problem::CRITICAL, &Problem::severity);
  };
  AddProblem(cluster, critical(full) > critical(cluster) ? Problem::CRITICAL : Problem::WARNING,
             fmt::format("{} shown only to authenticated users",
                         hidden == 1 ? "1 problem is" : fmt::format("{} problems are", hidden)),
             "Log in on the Keys page of the client port, or run `kvctl status`.");
}

Cluster DiagnoseWaiting(std::string_view reason) {
  Cluster cluster;
  AddProblem(cluster, Problem::CRITICAL,
             fmt::format("this process is not serving clients: {}",
                         reason.empty() ? "it is starting or stopping" : reason),
             "Check another member. If this process keeps waiting, run `kvctl recover plan`.");
  return cluster;
}

}  // namespace kv::api
