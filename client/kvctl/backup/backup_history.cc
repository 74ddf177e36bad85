// The command `kvctl backup history`.
//
// It replays the Raft log in the backup, because a log entry alone does not say which keys it
// changes: the effect of a transaction, a range deletion or a lease expiry depends on the state.
#include <fmt/format.h>

#include <algorithm>
#include <cstdio>
#include <functional>
#include <string>
#include <vector>

#include "base/wildcard_hint.h"
#include "client/kvctl/backup/commands.h"
#include "client/kvctl/backup/replay_job.h"
#include "client/kvctl/cli/progress_line.h"
#include "client/kvctl/output/go_text.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

struct BackupHistoryArguments : ScratchArguments {
  std::string prefix = Bind(&prefix, "prefix", "list only keys with this prefix");
  std::optional<std::string> from_time =
      Bind(&from_time, "from-time", "start at this time: RFC 3339, or \"2h ago\"");
  std::optional<int64_t> from_revision =
      Bind(&from_revision, "from-revision", "start at this revision");
};

class BackupHistory {
 public:
  BackupHistory(const BackupHistoryArguments& arguments, ReplayJob& job, const backup::Target& from)
      : arguments_(arguments), job_(job), from_(from), to_(job.options.target) {}

  Outcome Run() {
    const std::vector<backup::Chain> chains = job_.planner.Chains();
    const absl::Status complete = job_.planner.CheckComplete();
    if (chains.empty()) return AsGeneralError(complete);
    for (size_t i = 0; i < chains.size(); ++i) {
      if (i > 0 && IsWanted(chains[i - 1].end, chains[i].begin)) {
        ReportOmission(fmt::format("the backup has a gap between {} and {}",
                                   PointText(chains[i - 1].end), PointText(chains[i].begin)));
      }
      const absl::Status listed = List(chains[i]);
      if (!FlushOutput().ok()) return kInputOutput;  // main() reports the error.
      RETURN_IF_ERROR(AsGeneralError(listed));
    }
    // Report missing objects at the end of the backup only if the user asked for that period.
    if (!complete.ok() && IsWanted(chains.back().end, {0, INT64_MAX, absl::InfiniteFuture()})) {
      ReportOmission(Text(complete));
    }
    ProgressLine::Clear();
    fmt::print(stderr, "Listed {} change{}. The backup begins after {} and ends at {}.\n", changes_,
               changes_ == 1 ? "" : "s", PointText(chains.front().begin),
               PointText(chains.back().end));
    if (const std::string hint = WildcardHint(arguments_.prefix); changes_ == 0 && !hint.empty()) {
      Warn(hint);
    }
    return complete_ ? kOk : Fail(kError, "the list is incomplete; see the warnings above");
  }

 private:
  // Whether (start, end] overlaps the interval of the --from-… and --to-… flags.
  bool IsWanted(const backup::Point& start, const backup::Point& end) const {
    return start.revision < std::min(end.revision, to_.revision.value_or(INT64_MAX)) &&
           end.revision >= from_.revision.value_or(0) &&
           start.time <= to_.time.value_or(absl::InfiniteFuture()) &&
           end.time >= from_.time.value_or(absl::InfinitePast());
  }

  // Prints the requested changes in `chain` (a gapless part of the backup), replaying from the last
  // base snapshot before them. If an object is corrupt or its encryption key is missing, the replay
  // resumes at the next base snapshot.
  absl::Status List(backup::Chain chain) {
    const auto is_wanted = [this](const backup::Segment& one) {
      return IsWanted(one.from, one.to);
    };
    std::vector<backup::Segment>& segments = chain.segments;
    while (!segments.empty() && !is_wanted(segments.back())) segments.pop_back();
    if (segments.empty()) return absl::OkStatus();
    // Find the last base snapshot before the first requested change.
    const Index first = std::ranges::find_if(segments, is_wanted)->from.index;
    for (const backup::Base& base : chain.bases) {
      if (base.at.index <= first) replayed_revision_ = base.at.revision;
    }
    // Normally one replay covers everything. Later base snapshots are used only after a failure.
    for (const backup::Base& base : chain.bases) {
      if (base.at.revision < replayed_revision_ ||
          base.at.revision >= segments.back().to.revision) {
        continue;
      }
      replayed_revision_ = base.at.revision;
      job_.options.target = {.revision = replayed_revision_};
      const auto replay = backup::Replay::Run(job_.planner, job_.options);
      absl::Status status = replay.status();
      if (status.ok()) {
        status = (*replay)->Continue(segments, std::bind_front(&BackupHistory::Add, this));
      }
      if (!backup::IsUnreadable(status) && !absl::IsOutOfRange(status)) return status;
      ReportOmission(fmt::format("skipping the changes between revision {} and the next base: {}",
                                 replayed_revision_, Text(status)));
    }
    return absl::OkStatus();
  }

  // Called for each replayed revision. Prints its changes if they match the flags.
  absl::Status Add(const RevisionEvents& changes, absl::Time time) {
    replayed_revision_ = changes.revision;
    if (!IsWanted({0, replayed_revision_ - 1, time}, {0, replayed_revision_, time})) {
      return absl::OkStatus();
    }
    for (const KeyEvent& event : changes.events) {
      if (event.key.starts_with(arguments_.prefix)) PrintChange(event, backup::TimeText(time));
    }
    return std::ferror(stdout) != 0 ? FlushOutput() : absl::OkStatus();
  }

  void PrintChange(const KeyEvent& event, const std::string& time) {
    const KeyRecord& now = *event.record;
    std::string change = now.version == 1 ? "created" : "changed";
    if (now.tombstone) change = "deleted";
    const std::string lease = now.lease == 0 ? "" : fmt::format("{:016x}", now.lease);
    ++changes_;
    if (WantsJson(arguments_)) {
      return Print(JsonLine({{"time", time},
                             {"revision", replayed_revision_},
                             {"change", change},
                             {"key", Base64(event.key)},
                             {"version", now.version},
                             {"size", now.value.size()},
                             {"value", Base64(now.value)},
                             {"lease", lease}}));
    }
    if (changes_ == 1) {
      Print(fmt::format("{:24}  {:>10}  CHANGE   {:>7}  KEY\n", "TIME", "REVISION", "SIZE"));
    }
    Print(fmt::format("{}  {:10}  {}  {:>7}  {}{}\n", time, replayed_revision_, change,
                      now.tombstone ? "-" : HumanBytes(now.value.size()), GoQuoted(event.key),
                      lease.empty() ? "" : ", lease " + lease));
  }

  void ReportOmission(const std::string& text) {
    complete_ = false;
    Warn(text);
  }

  const BackupHistoryArguments& arguments_;
  ReplayJob& job_;
  const backup::Target from_;
  const backup::Target to_;
  Revision replayed_revision_ = 0;  // The revision that the replay has reached.
  int64_t changes_ = 0;
  bool complete_ = true;
};

Outcome ShowBackupHistory(const BackupHistoryArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenOffline(arguments));
  RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kJson}));
  ASSIGN_OR_RETURN(const backup::Target from,
                   TargetOf("from", arguments.from_time, arguments.from_revision));
  const auto list = [&](ReplayJob& job) {
    job.options.on_plan = [](const backup::Plan&) {};  // Do not announce each replay.
    return WithScratchDirectory(job, arguments.scratch_dir,
                                [&] { return BackupHistory(arguments, job, from).Run(); });
  };
  return RunReplayJob("", list, arguments);
}

}  // namespace

Command BackupHistoryCommand() {
  return {
      .name = "history",
      .summary = "List the key changes in a continuous backup, with times and revisions",
      .arguments = "<url>",
      .text =
          "Prints one line per change, oldest first. Use -w json to include the values.\n"
          "kvctl replays the backup, so use --from-time to speed it up. If the backup has a gap\n"
          "or an unreadable object, kvctl lists the remaining changes and exits with code 1.\n\n"
          "To undo a change, pass the revision before it to `kvctl revert --from-backup`.\n\n"
          "Examples:\n"
          "  kvctl backup history file:///mnt/backups --prefix /app/ --from-time '2h ago'",
      .run = ShowBackupHistory};
}

}  // namespace kv::kvctl
