#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cstdio>
#include <nlohmann/json.hpp>
#include <set>

#include "client/kvctl/cli/suggestions.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/survey.h"

namespace kv::kvctl {
namespace {

Row ClusterRow(const ClusterSurvey& cluster, const MemberSurvey& line) {
  Row row = {line.endpoint.empty() ? "-" : Address(line.endpoint),
             line.name.empty() ? "-" : line.name,
             line.id == 0 ? "-" : fmt::format("{:x}", line.id)};
  if (line.status) {
    const pb::StatusResponse& s = *line.status;
    row.insert(row.end(), {Role(line), std::to_string(s.raftterm()), std::to_string(s.raftindex()),
                           std::to_string(s.raftappliedindex()), std::to_string(Lag(cluster, s)),
                           HumanBytes(static_cast<uint64_t>(s.dbsize())),
                           line.memory ? HumanBytes(line.memory->resident()) : "-", line.version});
  } else {
    row.insert(row.end(),
               {Role(line), "-", "-", "-", "-", "-", "-", line.node_status ? line.version : "-"});
  }
  row.push_back(Errors(line));
  return row;
}

const Row kClusterHead = {"endpoint", "name", "id",      "role",   "term",    "index",
                          "applied",  "lag",  "db size", "memory", "version", "errors"};

constexpr size_t kLeftAlignedClusterColumns = 4;  // The first columns are text, the others numbers.
constexpr int kEventsInStatus = 5;

void PrintMembers(const std::vector<Row>& rows, const Style& style) {
  const Fit fit{style.width,
                {"endpoint", "version", "db size", "id", "memory", "applied", "term", "index"}};
  if (style.format == Format::kTable) return Print(Table(kClusterHead, rows, fit));
  const std::vector<std::string> lines =
      Split(Columns(kClusterHead, rows, kLeftAlignedClusterColumns, fit), '\n');
  // Color each member's line by its role (column 3). Line 0 is the header, notes may follow the
  // rows, and the last element is the empty string after the final newline.
  for (size_t i = 0; i + 1 < lines.size(); ++i) {
    const std::string role = i >= 1 && i <= rows.size() ? rows[i - 1][3] : "";
    Colour colour = Colour::kNone;
    if (role == "down") colour = Colour::kRed;
    if (role == "leader") colour = Colour::kGreen;
    Print(lines[i] + "\n", colour);
  }
}

std::string MillisecondsText(double ms) { return fmt::format("{:.{}f} ms", ms, ms < 10 ? 1 : 0); }

std::string HealthStatsTable(const kvd::v1::ClusterStatusResponse& status, const Style& style) {
  const auto percent = [](double share) { return fmt::format("{:.0f}%", 100 * share); };
  std::vector<Row> rows;
  for (const kvd::v1::MemberStatus& member : status.members()) {
    const kvd::v1::MemberVitals& health_stats = member.vitals();
    const char* none = member.has_vitals() ? "-" : "unknown";
    std::vector<std::string> trips;
    for (const auto& trip : health_stats.round_trips()) {
      trips.push_back(trip.to() + " " + MillisecondsText(trip.ms()));
    }
    rows.push_back(
        {member.name(), health_stats.slow_cause().empty() ? none : health_stats.slow_cause(),
         health_stats.has_sync_ms() ? MillisecondsText(health_stats.sync_ms()) : "unknown",
         health_stats.has_processor_use() ? percent(health_stats.processor_use()) : "unknown",
         health_stats.has_processor_delay_ms() ? MillisecondsText(health_stats.processor_delay_ms())
                                               : "unknown",
         health_stats.has_processor_throttled() ? percent(health_stats.processor_throttled())
                                                : none,
         trips.empty() ? none : fmt::format("{}", fmt::join(trips, ", "))});
  }
  if (rows.empty()) return "";
  const Row head = {"name", "slow", "sync", "cpu use", "cpu delay", "throttled", "round trips"};
  const Fit fit{style.width, {"round trips", "cpu delay", "throttled"}};
  return "\n" + (style.format == Format::kTable ? Table(head, rows, fit)
                                                : Columns(head, rows, /*left=*/2, fit));
}

// Returns the highest revision that a member reported without an error, or 0 if there is none.
int64_t NewestRevision(const ClusterSurvey& cluster) {
  int64_t revision = 0;
  for (const MemberSurvey& line : cluster.members) {
    if (!line.status || !line.error.empty()) continue;
    revision = std::max(revision, line.status->header().revision());
  }
  return revision;
}

std::string TimeOr(int64_t seconds, const char* none) {
  if (seconds == 0) return none;
  return absl::FormatTime("%Y-%m-%dT%H:%M:%SZ", absl::FromUnixSeconds(seconds),
                          absl::UTCTimeZone());
}

std::string BackupLine(const kvd::v1::ClusterStatusResponse& status) {
  if (!status.has_backup()) return "";
  const kvd::v1::ContinuousBackup& backup = status.backup();
  if (backup.restorable_time() == 0) return "Backup: nothing is known to be restorable yet\n";
  const std::string first =
      fmt::format(", back to {} (revision {}{})", TimeOr(backup.first_time(), ""),
                  backup.first_revision(), backup.has_hole() ? ", after a gap" : "");
  return fmt::format("Backup: restorable up to {} (revision {}{}){}; last verified: {}{}\n",
                     TimeOr(backup.restorable_time(), ""), backup.restorable_revision(),
                     backup.lag_seconds() == 0 && !backup.has_hole() ? ", all writes" : "",
                     backup.first_time() != 0 ? first : "", TimeOr(backup.verified_time(), "never"),
                     backup.encrypted() ? "" : "; not encrypted");
}

// Returns a line for each member that repaired files in the last week, as its disk may be failing.
std::string RepairLines(const kvd::v1::ClusterStatusResponse& status) {
  std::string lines;
  for (const kvd::v1::MemberStatus& member : status.members()) {
    const int64_t time = member.disk_health().last_repair_time();
    if (absl::Now() - absl::FromUnixSeconds(time) > absl::Hours(7 * 24)) continue;
    lines += fmt::format("Repair: {} replaced corrupt files at {}; check its disk\n", member.name(),
                         TimeOr(time, ""));
  }
  return lines;
}

// Returns a line about the rolling upgrade, or "" if none is in progress.
std::string UpgradeLine(const kvd::v1::Upgrade& upgrade) {
  const uint32_t version = upgrade.machine_version();
  if (!upgrade.in_progress()) return "";
  const std::string waits =
      upgrade.waits_for().empty()
          ? ""
          : fmt::format(", waiting for {}", fmt::join(upgrade.waits_for(), ", "));
  return fmt::format("Upgrade: in progress from cluster version {}{}; {}\n", version, waits,
                     upgrade.rollback_possible() ? "a rollback is still possible"
                                                 : "it may be too late for a rollback");
}

nlohmann::ordered_json MemberJson(const ClusterSurvey& cluster, const MemberSurvey& line) {
  nlohmann::ordered_json json = {{"endpoint", line.endpoint}, {"name", line.name}};
  json["id"] = fmt::format("{:x}", line.id);
  json["role"] = Role(line);
  if (const auto& status = line.status) {
    json.update({{"term", status->raftterm()},
                 {"index", status->raftindex()},
                 {"applied", status->raftappliedindex()},
                 {"lag", Lag(cluster, *status)},
                 {"db_size", status->dbsize()},
                 {"version", line.version}});
  }
  if (const auto& memory = line.memory) {
    json["memory"] = {{"resident", memory->resident()},
                      {"log", memory->log()},
                      {"write_buffers", memory->write_buffers()},
                      {"caches", memory->caches()},
                      {"clients", memory->clients()}};
  }
  json["errors"] = Errors(line);
  return json;
}

std::string ClusterJson(const std::string& context, const ClusterSurvey& cluster,
                        const kvd::v1::ClusterStatusResponse& status) {
  nlohmann::ordered_json json;
  if (!context.empty()) json["context"] = context;
  json["leader"] = fmt::format("{:x}", cluster.leader);
  json["members"] = nlohmann::ordered_json::array();
  const auto as_json = [](const auto& message) {
    return nlohmann::ordered_json::parse(JsonLineOf(message));
  };
  for (const MemberSurvey& line : cluster.members) {
    auto& row = json["members"].emplace_back(MemberJson(cluster, line));
    for (const kvd::v1::MemberStatus& member : status.members()) {
      if (member.id() == line.id && member.has_vitals()) row["vitals"] = as_json(member.vitals());
    }
  }
  for (const auto& event : status.events()) json["events"].push_back(as_json(event));
  if (const int64_t revision = NewestRevision(cluster)) json["revision"] = revision;
  if (const kvd::v1::Upgrade& upgrade = status.upgrade(); status.has_upgrade()) {
    json["upgrade"] = {{"machine_version", upgrade.machine_version()},
                       {"in_progress", upgrade.in_progress()},
                       {"waits_for", upgrade.waits_for()},
                       {"rollback_possible", upgrade.rollback_possible()}};
  }
  if (const kvd::v1::ContinuousBackup& backup = status.backup(); status.has_backup()) {
    json["backup"] = {{"restorable_time", TimeOr(backup.restorable_time(), "")},
                      {"restorable_revision", backup.restorable_revision()},
                      {"lag_seconds", backup.lag_seconds()},
                      {"verified_time", TimeOr(backup.verified_time(), "")},
                      {"first_time", TimeOr(backup.first_time(), "")},
                      {"first_revision", backup.first_revision()},
                      {"has_hole", backup.has_hole()},
                      {"timeline", fmt::format("{:x}", backup.timeline())}};
  }
  return GoJsonLine(json);
}

std::string ClusterFields(const std::vector<Row>& rows) {
  static const std::vector<std::string_view> names = {"Endpoint", "Name",   "ID",      "Role",
                                                      "Term",     "Index",  "Applied", "Lag",
                                                      "DBSize",   "Memory", "Version", "Errors"};
  std::string out;
  for (const Row& row : rows) {
    for (size_t i = 0; i < row.size(); ++i) {
      out += fmt::format("\"{}\" : {}\n", names[i], GoQuoted(row[i]));
    }
    out += "\n";
  }
  return out;
}

void PrintProblems(const kvd::v1::ClusterStatusResponse& status, const ClusterSurvey& cluster) {
  std::set<std::string> printed;
  for (const kvd::v1::Problem& problem : status.problems()) {
    const bool critical = problem.severity() == kvd::v1::Problem::CRITICAL;
    fmt::print(stderr, "{}: {}\n", critical ? "Critical" : "Warning",
               WithClusterFlags(problem.summary()));
    if (!problem.next_step().empty()) {
      fmt::print(stderr, "  {}\n", WithClusterFlags(problem.next_step()));
    }
    printed.insert(problem.summary());
  }
  // Also print the warnings that kvctl got directly from each member. `status` is one member's view
  // of the cluster, so it lacks the warnings of any member that did not answer that one.
  for (const MemberSurvey& line : cluster.members) {
    for (const std::string& warning : line.warnings) {
      const std::string summary = fmt::format("{}: {}", line.name, warning);
      if (printed.contains(summary)) continue;
      fmt::print(stderr, "Warning: {}\n", WithClusterFlags(summary));
    }
  }
}

// Returns the exit code of `kvctl status`. `healthy` means that no member is down or has errors.
Outcome JudgeHealth(const ClusterSurvey& cluster, const kvd::v1::ClusterStatusResponse& diagnosis,
                    bool healthy) {
  if (!cluster.any_status) {
    return Fail(kNotHealthy, "the leader is unknown: no serving member sent its status");
  }
  if (cluster.leader == 0) return Fail(kNotHealthy, "the members that responded have no leader");
  std::vector<std::string> slow;
  for (const kvd::v1::MemberStatus& member : diagnosis.members()) {
    const std::string& cause = member.vitals().slow_cause();
    if (!cause.empty()) slow.push_back(fmt::format("{} ({})", member.name(), cause));
  }
  if (!healthy) {
    return Fail(kNotHealthy, Interactive() ? "the cluster has errors; see below the first table"
                                           : "the cluster has errors; see the ERRORS column");
  }
  if (!slow.empty()) {
    return Fail(kNotHealthy, fmt::format("slow members: {}", fmt::join(slow, ", ")));
  }
  // Also check for critical problems. A full disk stops writes without raising an alarm, so it does
  // not show up among the members' errors.
  const auto is_critical = [](const kvd::v1::Problem& problem) {
    return problem.severity() == kvd::v1::Problem::CRITICAL;
  };
  if (std::ranges::none_of(diagnosis.problems(), is_critical)) return kOk;
  return Fail(kNotHealthy, "the cluster has a critical problem; see above");
}

Outcome ShowClusterStatus(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(std::vector<EndpointStatus>()));
  if (!session.context().empty() && !WantsJson(arguments)) {
    const bool fields = session.style().format == Format::kFields;
    Print(fields ? fmt::format("\"Context\" : {}\n\n", GoQuoted(session.context()))
                 : fmt::format("Context: {}\n", session.context()));
  }
  ASSIGN_OR_RETURN(ClusterSurvey cluster, SurveyCluster(session));
  std::vector<Row> rows;
  bool healthy = true;
  for (const MemberSurvey& line : cluster.members) {
    rows.push_back(ClusterRow(cluster, line));
    // An etcd server can't report on other members, so the health of those outside --endpoints is
    // unknown. Don't count them as unhealthy.
    if (!line.asked && absl::IsUnimplemented(cluster.diagnosis.status())) continue;
    if (!line.status || !Errors(line).empty()) healthy = false;
  }
  const auto& asked = cluster.diagnosis;
  if (!asked.ok() && !absl::IsUnimplemented(asked.status())) {
    Warn("cannot check for slow members and other problems: " + Text(asked.status()));
  }
  const kvd::v1::ClusterStatusResponse diagnosis = asked.value_or(kvd::v1::ClusterStatusResponse());
  const int64_t revision = NewestRevision(cluster);
  switch (session.style().format) {
    case Format::kJson:
      Print(ClusterJson(session.context(), cluster, diagnosis));
      break;
    case Format::kFields:
      Print(ClusterFields(rows));
      if (revision > 0) Print(fmt::format("\"Revision\" : {}\n", revision));
      break;
    default:
      PrintMembers(rows, session.style());
      if (revision > 0) Print(fmt::format("Revision: {}\n", revision));
      Print(BackupLine(diagnosis) + RepairLines(diagnosis) + UpgradeLine(diagnosis.upgrade()));
      Print(HealthStatsTable(diagnosis, session.style()));
      if (diagnosis.events().empty()) break;
      Print(WithClusterFlags("\nRecent events (`kvctl events` lists all):\n" +
                             EventLines(diagnosis, kEventsInStatus)));
  }
  FlushOutput().IgnoreError();
  PrintProblems(diagnosis, cluster);
  return JudgeHealth(cluster, diagnosis, healthy);
}

Outcome ShowEvents(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  ASSIGN_OR_RETURN(const ClusterSurvey cluster, SurveyCluster(session));
  if (!cluster.any_status && absl::IsUnimplemented(cluster.diagnosis.status())) {
    return Fail(kBadConnection, Message(cluster.diagnosis.status()));  // No process serves clients.
  }
  ASSIGN_OR_RETURN(const auto status, cluster.diagnosis);
  for (const kvd::v1::MemberStatus& member : status.members()) {
    if (member.role() != kvd::v1::MemberStatus::DOWN) continue;
    Warn(fmt::format("member {} is down, so its most recent events may be missing", member.name()));
  }
  if (WantsJson(arguments)) {
    for (const kvd::v1::ClusterEvent& event : status.events()) Print(JsonLineOf(event));
  } else {
    Print(WithClusterFlags(EventLines(status)));
  }
  return kOk;
}

}  // namespace

Command EventsCommand() {
  return {.name = "events",
          .summary = "List recent elections, restarts, alarms and other events",
          .text =
              "Prints the cluster's last 100 events, oldest first, with the time and reason for\n"
              "each. Events are kept in memory, so they are lost if all members stop at once.\n\n"
              "Examples:\n"
              "  kvctl events\n"
              "  kvctl events -w json",
          .run = WithUsageCheck(ShowEvents)};
}

Command StatusCommand() {
  return {.name = "status",
          .summary = "Show the health and performance of all members",
          .text =
              "One endpoint is enough, because it collects the status of the other members. Lag\n"
              "is the number of committed log entries that a member hasn't applied yet. During\n"
              "an upgrade, the \"Upgrade\" line shows whether you can still roll back. Problems\n"
              "and suggested fixes are printed to standard error.\n\n"
              "An endpoint that isn't serving yet reports what it is waiting for. If it stays\n"
              "stuck, run `kvctl recover plan`.\n\n"
              "Exit codes: 2 if no member responds; 5 if a member is down, slow or reporting\n"
              "errors, if there is no leader, or if there is a critical problem.\n\n"
              "Examples:\n"
              "  kvctl status\n"
              "  kvctl --endpoints db1:2379 status -w json",
          .run = ShowClusterStatus};
}

}  // namespace kv::kvctl
