#include <fmt/format.h>
#include <unistd.h>

#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <map>
#include <thread>
#include <utility>

#include "client/kvctl/commands.h"
#include "client/kvctl/survey.h"

namespace kv::kvctl {
namespace {

using Clock = std::chrono::steady_clock;

const Row kTopHead = {"name", "role",    "revision", "writes/s", "entries/s",
                      "lag",  "db size", "in use",   "growth/s", "errors"};

std::string SignedBytes(int64_t bytes) {
  return (bytes < 0 ? "-" : "") + HumanBytes(static_cast<uint64_t>(std::abs(bytes)));
}

// `before` is the status of the member `seconds` ago. Without it, the row has no rates.
Row TopRow(const ClusterSurvey& cluster, const MemberSurvey& line, const pb::StatusResponse* before,
           double seconds) {
  const std::string name = line.name.empty() ? Address(line.endpoint) : line.name;
  if (!line.status) return {name, "down", "-", "-", "-", "-", "-", "-", "-", Errors(line)};
  const pb::StatusResponse& now = *line.status;
  const auto rate = [seconds](auto from, auto to) {
    return (static_cast<double>(to) - static_cast<double>(from)) / seconds;
  };
  std::string writes = "-";
  std::string entries = "-";
  std::string growth = "-";
  if (before != nullptr) {
    writes = fmt::format("{:.1f}", rate(before->header().revision(), now.header().revision()));
    entries = fmt::format("{:.1f}", rate(before->raftappliedindex(), now.raftappliedindex()));
    growth = SignedBytes(static_cast<int64_t>(rate(before->dbsize(), now.dbsize())));
  }
  return {name,
          std::string(Role(now)),
          std::to_string(now.header().revision()),
          writes,
          entries,
          std::to_string(Lag(cluster, now)),
          SignedBytes(now.dbsize()),
          SignedBytes(now.dbsizeinuse()),
          growth,
          Errors(line)};
}

class Top {
 public:
  // Returns the table. Rates are since the last call; the first table has none.
  absl::StatusOr<std::string> Refresh(const Session& session) {
    const Clock::time_point now = Clock::now();
    ASSIGN_OR_RETURN(const ClusterSurvey cluster, SurveyCluster(session));
    const std::chrono::duration<double> passed = now - std::exchange(refreshed_, now);
    const auto before = std::exchange(last_, {});
    std::vector<Row> rows;
    for (const MemberSurvey& line : cluster.members) {
      const pb::StatusResponse* old = before.contains(line.id) ? &before.at(line.id) : nullptr;
      rows.push_back(TopRow(cluster, line, old, passed.count()));
      if (line.status) last_[line.id] = *line.status;
    }
    return Columns(kTopHead, rows, 2);
  }

 private:
  Clock::time_point refreshed_;
  std::map<uint64_t, pb::StatusResponse> last_;  // By member ID.
};

Outcome RunTop(const Arguments& arguments) {
  if (!arguments.rest.empty()) return Refused("top command accepts no arguments");
  const absl::Duration interval = arguments.Duration("interval");
  if (interval < absl::Milliseconds(100)) return Refused("--interval must be at least 100ms");
  const int64_t count = arguments.Int("count");
  if (count < 0) return Refused("--count must not be negative");
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  if (session.style().format != Format::kSimple) {
    return Fail(kBadFeature, std::string(Name(session.style().format)) +
                                 " not supported as output format; use `kvctl status` instead");
  }
  Top top;
  absl::StatusOr<std::string> table = top.Refresh(session);
  RETURN_IF_ERROR(table.status());
  const bool redraw = Fancy(STDOUT_FILENO);
  if (redraw) Print("\033[H\033[2J" + *table);
  for (int64_t shown = 0; count == 0 || shown < count; ++shown) {
    std::fflush(stdout);
    std::this_thread::sleep_for(absl::ToChronoNanoseconds(interval));
    table = top.Refresh(session);
    const std::string text = table.ok() ? *table : Text(table.status()) + "\n";
    Print(redraw ? "\033[H\033[2J" + text : (shown == 0 ? "" : "\n") + text);
    if (std::ferror(stdout) != 0) return kInputOutput;  // main() reports the error.
  }
  return table.ok() ? kOk : Fail(table.status());
}

}  // namespace

Command TopCommand() {
  return {.name = "top",
          .group = "Cluster",
          .summary = "Shows write rates and sizes of all members, updated continuously",
          .text =
              "writes/s counts new revisions, entries/s applied log entries, both since the last "
              "update. On a\nterminal the table is redrawn in place; otherwise each update is "
              "appended.\n\n"
              "Examples:\n"
              "  kvctl top\n"
              "  kvctl top --interval 10s --count 6 > rates.txt",
          .flags = {{.name = "interval",
                     .type = FlagType::kDuration,
                     .fallback = "2s",
                     .help = "time between updates"},
                    {.name = "count",
                     .type = FlagType::kInt,
                     .help = "exit after this number of updates (0: never)"}},
          .run = RunTop};
}

}  // namespace kv::kvctl
