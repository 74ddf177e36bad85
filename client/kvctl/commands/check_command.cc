#include <fmt/format.h>

#include <array>

#include "base/quoting.h"
#include "client/admin_methods.h"
#include "client/kvctl/cli/requests.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"
#include "client/kvctl/output/progress_line.h"
#include "client/kvctl/remote/admin_port.h"
#include "client/kvctl/remote/load.h"
#include "client/kvctl/remote/pages.h"

namespace kv::kvctl {
namespace {

// The workloads of etcdctl.
struct Workload {
  std::string_view name;
  std::string_view alias;
  int64_t rate;  // Puts per second, for perf.
  size_t clients;
  int64_t keys;  // Number of puts, for datascale.
};
constexpr std::array<Workload, 4> kWorkloads = {{{"s", "small", 150, 50, 10'000},
                                                 {"m", "medium", 1000, 200, 100'000},
                                                 {"l", "large", 8000, 500, 1'000'000},
                                                 {"xl", "xLarge", 15'000, 1000, 3'000'000}}};
constexpr double kRatePart = 0.9;  // To pass, perf must exceed this fraction of Workload::rate.
constexpr double kSlowest = 0.5;   // Maximum latency in seconds.
constexpr double kStddev = 0.1;    // Maximum standard deviation of the latency in seconds.
// Deleting millions of keys takes long, and so may a compaction.
constexpr absl::Duration kCleanUpTimeout = absl::Minutes(10);

struct LoadArguments : Arguments {
  static constexpr std::string_view kPrefixHelp =
      "prefix of the keys that the check writes; all keys below it are deleted at the end";
  std::string load = Bind(&load, "load", "workload: s(small), m(medium), l(large) or xl(xLarge)",
                          "s", 0, "s,m,l,xl");
  bool auto_compact = Bind(&auto_compact, "auto-compact", "compact after the check");
  bool auto_defrag = Bind(&auto_defrag, "auto-defrag", "defragment after the check");
};

absl::StatusOr<Workload> WorkloadIn(const LoadArguments& arguments) {
  const std::string& name = arguments.load;
  for (const Workload& load : kWorkloads) {
    if (load.name == name || load.alias == name) return load;
  }
  return absl::UnimplementedError("unknown load option " + name + "; use s, m, l or xl");
}

absl::Status ConfirmAutoCompaction(const LoadArguments& arguments, const Session& session) {
  if (!arguments.auto_compact) return absl::OkStatus();
  return session.ConfirmForCluster("After the check, discard the history of all keys in");
}

class LoadCheck {
 public:
  LoadCheck(const LoadArguments& arguments, const Session& session, std::string prefix)
      : arguments_(arguments), session_(session), prefix_(std::move(prefix)) {
    CatchInterrupts();
  }

  // Fails if the prefix has keys, because the check deletes all keys below it at the end.
  absl::Status RefuseUsedPrefix() {
    if (prefix_.empty())
      return InvalidArgument("--prefix must not be empty: the check deletes all keys below it");
    pb::RangeRequest request = KeysBelow(prefix_);
    request.set_limit(1);
    request.set_keys_only(true);
    auto answer = session_.Call(client::kRange, request);
    RETURN_IF_ERROR(StatusOf(answer));
    if (answer.response.kvs_size() == 0) return absl::OkStatus();
    return OutOfRange("prefix {} has keys. Delete with kvctl del --prefix {} first",
                      GoQuoted(prefix_), ShellQuoted(prefix_));
  }

  // Runs the load. Shows "N of WHOLE UNIT", where N counts either seconds or responses.
  LoadReport Run(LoadPlan plan, std::string_view unit, int64_t whole, bool count_seconds) {
    plan.prefix = prefix_;
    plan.call = session_.call_options();
    ProgressLine line;
    int64_t seconds = 0;
    return RunLoad(*session_.rpc(), plan, [&](int64_t answered) {
      ++seconds;
      line.Show(fmt::format("{} of {} {}", count_seconds ? seconds : answered, whole, unit));
      return !Interrupted();
    });
  }

  // Deletes the keys of the check, and then does --auto-compact and --auto-defrag if they are set.
  absl::Status CleanUp() {
    client::CallOptions call{.timeout = kCleanUpTimeout};
    auto gone = DeleteInParts(session_.rpc(), KeysBelow<pb::DeleteRangeRequest>(prefix_), call);
    if (!gone.ok()) {
      return UnknownError(
          "{}; the keys of the check remain, delete them with `kvctl del --prefix {}`",
          ErrorText(gone), ShellQuoted(prefix_));
    }
    if (arguments_.auto_compact) {
      const int64_t revision = gone.response.header().revision();
      PrintResult(arguments_, fmt::format("Compacting with revision {}\n", revision), {});
      pb::CompactionRequest request;
      request.set_revision(revision);
      request.set_physical(true);
      RETURN_IF_ERROR(StatusOf(session_.rpc()->CallAndWait(client::kCompact, request, call)));
      PrintResult(arguments_, fmt::format("Compacted with revision {}\n", revision), {});
    }
    if (!arguments_.auto_defrag) return absl::OkStatus();
    for (const std::string& endpoint : session_.options().endpoints) {
      PrintResult(arguments_, fmt::format("Defragmenting {}\n", GoQuoted(endpoint)), {});
      ASSIGN_OR_RETURN(const auto member, session_.Connect(endpoint));
      RETURN_IF_ERROR(StatusOf(member->CallAndWait(client::kDefragment, {}, call)));
      PrintResult(arguments_, fmt::format("Defragmented {}\n", GoQuoted(endpoint)), {});
    }
    return absl::OkStatus();
  }

 private:
  const LoadArguments& arguments_;
  const Session& session_;
  const std::string prefix_;
};

// Prints the errors of the report. Returns true if there are none.
bool PrintErrors(const Arguments& arguments, const LoadReport& report) {
  if (report.errors.empty()) return true;
  PrintResult(arguments, "FAIL: too many errors\n", {});
  for (const auto& [text, count] : report.errors) {
    PrintResult(arguments, fmt::format("FAIL: ERROR({}) -> {}\n", text, count),
                {{"error", text}, {"count", count}});
  }
  return false;
}

bool PrintVerdict(const Arguments& arguments, const LoadReport& report, int64_t rate) {
  const auto writes = static_cast<int64_t>(report.rate()) + 1;
  const bool fast = report.rate() / static_cast<double>(rate) > kRatePart;
  const bool prompt = report.slowest <= kSlowest;
  const bool steady = report.stddev() <= kStddev;
  const bool passed = PrintErrors(arguments, report) && fast && prompt && steady;
  PrintResult(arguments,
              fmt::format("{} {} writes/s\n{} {:.6f}s\n{} {:.6f}s\n{}\n",
                          fast ? "PASS: Throughput is" : "FAIL: Throughput too low:", writes,
                          prompt ? "PASS: Slowest request took" : "Slowest request took too long:",
                          report.slowest, steady ? "PASS: Stddev is" : "Stddev too high:",
                          report.stddev(), passed ? "PASS" : "FAIL"),
              {{"passed", passed},
               {"writes_per_second", writes},
               {"slowest_seconds", report.slowest},
               {"stddev_seconds", report.stddev()}});
  return passed;
}

struct PerfArguments : LoadArguments {
  absl::Duration duration = Bind(&duration, "duration", "duration of the load", "1m");
  std::string prefix = Bind(&prefix, "prefix", kPrefixHelp,
                            CalledAsEtcd() ? "/etcdctl-check-perf/" : "/kvctl-check-perf/");
};

Outcome CheckPerf(const PerfArguments& arguments) {
  ASSIGN_OR_RETURN(Workload load, WorkloadIn(arguments));
  const absl::Duration time = arguments.duration;
  if (time < absl::Seconds(1) || time > absl::Hours(24)) {
    return InvalidArgument("--duration must be between 1s and 24h");
  }
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(ConfirmAutoCompaction(arguments, session));
  LoadCheck check(arguments, session, arguments.prefix);
  RETURN_IF_ERROR(check.RefuseUsedPrefix());
  const LoadReport report = check.Run({.key_bytes = 256,
                                       .value_bytes = 1024,
                                       .clients = load.clients,
                                       .rate = static_cast<double>(load.rate),
                                       .time_max = absl::ToChronoNanoseconds(time)},
                                      "s", absl::ToInt64Seconds(time), true);
  RETURN_IF_ERROR(check.CleanUp());
  if (Interrupted()) return Fail(kNotHealthy, "interrupted; the keys of the check are deleted");
  return PrintVerdict(arguments, report, load.rate) ? kOk : kError;
}

int FailToMeasure(const Arguments& arguments, const std::string& when, const absl::Status& why) {
  const std::string text =
      "FAIL: Could not read process_resident_memory_bytes " + when + " the put operations.\n";
  PrintResult(arguments, text, {{"passed", false}});
  return Fail(kError, Text(why));
}

struct DatascaleArguments : LoadArguments {
  std::string metrics_url =
      Bind(&metrics_url, "metrics-url",
           "URL of the first endpoint's metrics (default: ask the endpoint itself)");
  std::string prefix =
      Bind(&prefix, "prefix", kPrefixHelp,
           CalledAsEtcd() ? "/etcdctl-check-datascale/" : "/kvctl-check-datascale/");
};

Outcome CheckDatascale(const DatascaleArguments& arguments) {
  ASSIGN_OR_RETURN(Workload load, WorkloadIn(arguments));
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(ConfirmAutoCompaction(arguments, session));
  LoadCheck check(arguments, session, arguments.prefix);
  RETURN_IF_ERROR(check.RefuseUsedPrefix());
  const std::string endpoint = session.options().endpoints[0];
  // Use one connection, so that a load balancer passes both measurements to the same member.
  ASSIGN_OR_RETURN(const auto member, session.Connect(endpoint));
  auto status = member->CallAndWait(client::kStatus, {}, session.call_options());
  if (!status.ok()) return Fail(status);
  const auto memory = [&]() -> absl::StatusOr<double> {
    const auto node = member->CallAndWait(client::kNodeStatus, {}, session.call_options()).response;
    if (node.has_memory() && arguments.metrics_url.empty())
      return static_cast<double>(node.memory().resident());
    return ResidentMemory(endpoint, arguments.metrics_url, status.response.header().member_id());
  };
  const absl::StatusOr<double> before = memory();
  if (!before.ok()) return FailToMeasure(arguments, "before", before.status());
  PrintResult(
      arguments,
      fmt::format("Start data scale check for work load [{} key-value pairs, 1024 bytes per "
                  "key-value, {} concurrent clients].\n",
                  load.keys, load.clients),
      {});
  FlushOutput().IgnoreError();
  const LoadReport report = check.Run(
      {.key_bytes = 512, .value_bytes = 512, .clients = load.clients, .puts_max = load.keys},
      "pairs", load.keys, false);
  const absl::StatusOr<double> after = memory();
  RETURN_IF_ERROR(check.CleanUp());
  if (Interrupted()) return Fail(kNotHealthy, "interrupted; the keys of the check are deleted");
  if (!after.ok()) return FailToMeasure(arguments, "after", after.status());
  if (!PrintErrors(arguments, report)) return kError;
  PrintResult(arguments,
              fmt::format("PASS: Approximate system memory used : {:.2f} MB.\n",
                          (*after - *before) / (1024 * 1024)),
              {{"passed", true}, {"memory_bytes", static_cast<int64_t>(*after - *before)}});
  return kOk;
}

}  // namespace

Command CheckCommand() {
  return {
      .name = "check",
      .summary =
          "Tests the cluster: health (cluster), write performance (perf), memory use (datascale)",
      .children = {
          {.name = "perf",
           .summary = "Tests whether the cluster sustains 150, 1000, 8000 or 15000 puts per second",
           .text = "Passes if the cluster reaches more than 90 % of the rate, no put takes "
                   "longer than 500 ms, and\nthe standard deviation is at most 100 ms. "
                   "Otherwise the exit code is 1.\n\n"
                   "Examples:\n"
                   "  kvctl check perf\n"
                   "  kvctl check perf --load l --duration 10s",
           .run = CheckPerf},
          {.name = "datascale",
           .summary = "Measures the memory that the first endpoint uses for 10 thousand to 3 "
                      "million pairs of 1 KiB",
           .text = "Examples:\n"
                   "  kvctl check datascale --load m",
           .run = CheckDatascale},
          CheckClusterCommand()}};
}

}  // namespace kv::kvctl
