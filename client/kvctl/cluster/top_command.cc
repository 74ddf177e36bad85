#include <fmt/format.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <map>
#include <optional>
#include <thread>
#include <utility>

#include "client/cpp/admin_methods.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/output/readable.h"
#include "client/kvctl/remote/survey.h"
#include "proto/etcd/errors.h"
#include "proto/quota_share.h"

namespace kv::kvctl {
namespace {

using Clock = std::chrono::steady_clock;

constexpr size_t kActivityRowsMax = 20;  // This many rows fit on a small terminal.

const Row kTopHead = {"name", "role",    "revision", "writes/s", "entries/s",
                      "lag",  "db size", "in use",   "growth/s", "errors"};

std::string SignedBytes(int64_t bytes) {
  return (bytes < 0 ? "-" : "") + HumanBytes(static_cast<uint64_t>(std::abs(bytes)));
}

// A member's rates per second since the previous refresh. `growth` is in database bytes.
struct MemberRates {
  double writes = 0;
  double entries = 0;
  double growth = 0;
};

MemberRates RatesBetween(const pb::StatusResponse& before, const pb::StatusResponse& now,
                         double seconds) {
  const auto rate = [seconds](auto from, auto to) {
    return (static_cast<double>(to) - static_cast<double>(from)) / seconds;
  };
  return {.writes = rate(before.header().revision(), now.header().revision()),
          .entries = rate(before.raftappliedindex(), now.raftappliedindex()),
          .growth = rate(before.dbsize(), now.dbsize())};
}

Row TopRow(const ClusterSurvey& cluster, const MemberSurvey& line,
           const std::optional<MemberRates>& rates) {
  const std::string name = line.name.empty() ? Address(line.endpoint) : line.name;
  if (!line.status) return {name, Role(line), "-", "-", "-", "-", "-", "-", "-", Errors(line)};
  const pb::StatusResponse& now = *line.status;
  return {name,
          Role(line),
          std::to_string(now.header().revision()),
          rates ? fmt::format("{:.1f}", rates->writes) : "-",
          rates ? fmt::format("{:.1f}", rates->entries) : "-",
          std::to_string(Lag(cluster, now)),
          SignedBytes(now.dbsize()),
          SignedBytes(now.dbsizeinuse()),
          rates ? SignedBytes(static_cast<int64_t>(rates->growth)) : "-",
          Errors(line)};
}

std::string TopJson(const ClusterSurvey& cluster, const MemberSurvey& line,
                    const std::optional<MemberRates>& rates) {
  JsonFields fields = {{"name", line.name}, {"role", Role(line)}, {"errors", Errors(line)}};
  if (line.status) {
    fields.insert(fields.end(), {{"revision", line.status->header().revision()},
                                 {"lag", Lag(cluster, *line.status)},
                                 {"db_size", line.status->dbsize()},
                                 {"db_size_in_use", line.status->dbsizeinuse()}});
  }
  if (rates) {
    fields.insert(fields.end(), {{"writes_per_second", rates->writes},
                                 {"entries_per_second", rates->entries},
                                 {"growth_per_second", rates->growth}});
  }
  return JsonLine(fields);
}

class Top {
 public:
  // Returns the table of members. Rates cover the time since the previous call, so the first table
  // has none.
  absl::StatusOr<std::string> Refresh(const Session& session) {
    const Clock::time_point now = Clock::now();
    ASSIGN_OR_RETURN(const ClusterSurvey cluster, SurveyCluster(session));
    const std::chrono::duration<double> elapsed = now - refreshed_;
    refreshed_ = now;
    const auto before = std::exchange(last_, {});
    const bool wants_json = session.style().format == Format::kJson;
    std::vector<Row> rows;
    std::string json;
    for (const MemberSurvey& line : cluster.members) {
      std::optional<MemberRates> rates;
      if (line.status && before.contains(line.id)) {
        rates = RatesBetween(before.at(line.id), *line.status, elapsed.count());
      }
      if (wants_json) {
        json += TopJson(cluster, line, rates);
      } else {
        rows.push_back(TopRow(cluster, line, rates));
      }
      if (line.status) last_[line.id] = *line.status;
    }
    if (wants_json) return json;
    return Columns(
        kTopHead, rows, /*left=*/2,
        {session.style().width, {"lag", "db size", "revision", "growth/s", "entries/s", "in use"}});
  }

 private:
  Clock::time_point refreshed_;
  std::map<uint64_t, pb::StatusResponse> last_;  // The previous status, by member ID.
};

// Escapes and truncates a key or user name, because it may contain terminal control sequences.
std::string NameCell(std::string_view name, std::string_view if_empty) {
  constexpr size_t kBytesMax = 60;
  if (name.empty()) return std::string(if_empty);
  return ReadableEscaped(name.substr(0, kBytesMax)) + (name.size() > kBytesMax ? "..." : "");
}

// Appends the four rate columns to `row`, followed by the cells in `after`.
Row WithRates(Row row, const kvd::v1::Rates& rates, const Row& after) {
  for (const double rate : {rates.reads(), rates.writes(), rates.events()}) {
    row.push_back(fmt::format("{:.{}f}", rate, rate > 0 && rate < 10 ? 1 : 0));
  }
  row.push_back(HumanBytes(static_cast<uint64_t>(rates.bytes())));
  row.insert(row.end(), after.begin(), after.end());
  return row;
}

std::string PrefixTable(const kvd::v1::ActivityResponse& activity) {
  std::vector<Row> rows;
  for (const kvd::v1::PrefixActivity& prefix : activity.prefixes()) {
    std::string client = prefix.busiest_client().address();
    if (!prefix.busiest_client().user().empty()) {
      client += " " + NameCell(prefix.busiest_client().user(), "");
    }
    rows.push_back(
        WithRates({NameCell(prefix.prefix(), "(other keys)")}, prefix.rates(), {client}));
  }
  rows.resize(std::min(rows.size(), kActivityRowsMax));
  return Columns({"prefix", "reads/s", "writes/s", "events/s", "bytes/s", "busiest client"}, rows,
                 /*left=*/1);
}

std::string ClientTable(const kvd::v1::ActivityResponse& activity) {
  std::vector<Row> rows;
  for (const kvd::v1::ClientActivity& client : activity.clients()) {
    const std::string port =
        fmt::format("{} ({:.0f}%)", client.busiest_port(), 100 * client.busiest_port_share());
    rows.push_back(WithRates(
        {client.client().address(), NameCell(client.client().user(), "-")}, client.rates(),
        {client.busiest_port() == 0 ? "-" : port, NameCell(client.busiest_prefix(), "-")}));
  }
  rows.resize(std::min(rows.size(), kActivityRowsMax));
  return Columns({"address", "user", "reads/s", "writes/s", "events/s", "bytes/s", "busiest port",
                  "busiest prefix"},
                 rows, /*left=*/2);
}

class QuotaTop {
 public:
  // Returns the table of quotas, those with the most rejected writes first. Rejections and rates
  // cover the time since the previous call.
  std::string Refresh(const kvd::v1::ActivityResponse& activity) {
    const Clock::time_point now = Clock::now();
    const std::chrono::duration<double> elapsed = now - refreshed_;
    refreshed_ = now;
    const auto before = std::exchange(last_, {});
    std::multimap<int64_t, Row, std::greater<>> by_rejections;
    for (const kvd::v1::QuotaStatus& use : activity.quotas()) {
      const auto old = before.find(use.quota().prefix());
      const int64_t writes = old == before.end() ? -1 : use.writes() - old->second.writes();
      const int64_t rejections = old == before.end() ? -1 : use.refusals() - old->second.refusals();
      // A negative count means that the rate is unknown: either there is no previous sample, or a
      // restart has reset the counters.
      const auto rate = [elapsed](int64_t count) {
        return count < 0 ? "-"
                         : fmt::format("{:.1f}", static_cast<double>(count) / elapsed.count());
      };
      const int64_t limit = use.quota().writes_per_second();
      by_rejections.emplace(
          rejections,
          Row{NameCell(use.quota().prefix(), ""),
              use.measuring() ? "?" : fmt::format("{:.0f}%", std::floor(UsedPercent(use))),
              use.measuring() ? "?" : SignedBytes(use.bytes()), std::to_string(use.keys()),
              rate(writes) + (limit == 0 ? "" : fmt::format(" of {}", limit)), rate(rejections),
              std::to_string(use.refusals())});
      last_[use.quota().prefix()] = use;
    }
    std::vector<Row> rows;
    for (const auto& [rejections, row] : by_rejections) rows.push_back(row);
    rows.resize(std::min(rows.size(), kActivityRowsMax));
    return Columns({"prefix", "used", "bytes", "keys", "writes/s", "rejected/s", "rejected"}, rows,
                   /*left=*/1);
  }

 private:
  Clock::time_point refreshed_;
  std::map<std::string, kvd::v1::QuotaStatus> last_;  // The previous sample, by prefix.
};

absl::StatusOr<std::string> ActivityTable(const Session& session, std::string_view by,
                                          QuotaTop& quotas) {
  const auto activity = session.Call(client::kActivity, {});
  if (absl::IsUnimplemented(activity.status)) {
    return InvalidArgument(
        "--by {} requires kvd; this server does not track the source of its load", by);
  }
  if (absl::IsPermissionDenied(activity.status) ||
      Message(activity.status).starts_with(api::Error::kUserEmpty.text)) {
    return InvalidArgument(
        "permission denied: --by {} requires the root or kvd:observer role; set --user", by);
  }
  if (!activity.ok()) return Annotate(activity.status, "{}", ErrorText(activity));
  if (session.style().format == Format::kJson) return JsonLineOf(activity.response);
  std::string text;
  if (by == "quota") {
    text = quotas.Refresh(activity.response);
  } else if (by == "prefix") {
    text = PrefixTable(activity.response);
  } else {
    text = ClientTable(activity.response);
  }
  for (const std::string& member : activity.response.missing_members()) {
    text += fmt::format("Member {} is down, so its load is not included.\n", member);
  }
  return text;
}

struct TopArguments : Arguments {
  std::string by = Bind(&by, "by", "group by member, prefix, client or quota", "member");
  absl::Duration interval = Bind(&interval, "interval", "time between updates", "2s");
  int64_t count = Bind(&count, "count", "exit after this many updates (0: never)");
};

Outcome RunTop(const TopArguments& arguments) {
  if (arguments.interval < absl::Milliseconds(100)) {
    return InvalidArgument("--interval must be at least 100ms");
  }
  if (arguments.count < 0) return InvalidArgument("--count must not be negative");
  const std::string& by = arguments.by;
  if (by != "member" && by != "prefix" && by != "client" && by != "quota") {
    return InvalidArgument("--by must be member, prefix, client or quota");
  }
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const bool json = WantsJson(arguments);
  Top top;
  QuotaTop quotas;
  const auto refresh = [&] {
    return by == "member" ? top.Refresh(session) : ActivityTable(session, by, quotas);
  };
  // The first refresh is the baseline for the rates, so it doesn't count toward --count.
  absl::StatusOr<std::string> table = refresh();
  RETURN_IF_ERROR(table.status());
  const bool redraw = SupportsColour(STDOUT_FILENO) && !json;
  if (redraw) {
    ClearScreen();
    Print(*table);
  }
  for (int64_t shown = 0; arguments.count == 0 || shown < arguments.count; ++shown) {
    FlushOutput().IgnoreError();
    std::this_thread::sleep_for(absl::ToChronoNanoseconds(arguments.interval));
    table = refresh();
    const std::string error = Text(table.status());
    const std::string text = table.value_or(json ? JsonLine({{"error", error}}) : error + "\n");
    if (redraw) ClearScreen();
    Print(redraw || json || shown == 0 ? text : "\n" + text);
    if (std::ferror(stdout) != 0) return kInputOutput;  // main() reports the error.
  }
  return table.ok() ? kOk : Fail(table.status());
}

}  // namespace

Command TopCommand() {
  return {.name = "top",
          .summary = "Show live load by member, prefix, client or quota",
          .text =
              "The writes/s column shows the rate of new revisions, and entries/s shows the\n"
              "rate of applied log entries. Both are measured since the previous update. On a\n"
              "terminal the table is redrawn in place; otherwise each update is appended.\n\n"
              "--by prefix and --by client show the 20 busiest prefixes or clients in the\n"
              "cluster, with rates estimated from a sample of the last 10 seconds. They require\n"
              "the root or kvd:observer role.\n\n"
              "--by quota shows up to 20 quotas: first those that are rejecting writes, then\n"
              "the fullest.\n\n"
              "Examples:\n"
              "  kvctl top\n"
              "  kvctl top --by prefix\n"
              "  kvctl top --interval 10s --count 6 > rates.txt",
          .run = WithUsageCheck(RunTop)};
}

}  // namespace kv::kvctl
