#include <fmt/format.h>
#include <fmt/ranges.h>

#include <cstdio>
#include <cstdlib>
#include <iostream>
#include <list>
#include <mutex>
#include <thread>

#include "client/kvctl/cli/parser.h"
#include "client/kvctl/cli/program.h"
#include "client/kvctl/cli/requests.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/cli/txn_syntax.h"
#include "client/kvctl/commands/commands.h"
#include "client/watcher.h"

namespace kv::kvctl {
namespace {

// The keys to watch, and the program to run for each event.
struct WatchOptions {
  pb::WatchCreateRequest request;
  std::vector<std::string> program;  // Empty if there is no program.
};

absl::StatusOr<WatchOptions> WatchOptionsFrom(WatchArguments arguments) {
  // Read both variables with the same prefix: KVCTL if either is set with it, otherwise ETCDCTL.
  const bool has_kvctl_variables =
      !EnvironmentVariable("KVCTL_WATCH_KEY", EnvironmentVariable("KVCTL_WATCH_RANGE_END")).empty();
  const std::string prefix = has_kvctl_variables && !CalledAsEtcd() ? "KVCTL" : "ETCDCTL";
  const std::string key = EnvironmentVariable((prefix + "_WATCH_KEY").c_str());
  const std::string range_end = EnvironmentVariable((prefix + "_WATCH_RANGE_END").c_str());
  if (key.empty() && !range_end.empty()) {
    return InvalidArgument("{0}_WATCH_KEY is empty but got {0}_WATCH_RANGE_END={1}", prefix,
                           GoQuoted(range_end));
  }
  WatchOptions options;
  std::vector<std::string>& rest = arguments.rest;
  // The arguments before `--` are the key and the range end, and those after it are the program.
  const size_t key_argument_count = arguments.separator.value_or(rest.size());
  options.program.assign(rest.begin() + static_cast<std::ptrdiff_t>(key_argument_count),
                         rest.end());
  rest.resize(key_argument_count);
  if (arguments.separator && options.program.empty()) {
    return InvalidArgument("bad number of arguments (found separator --, but no commands)");
  }
  if (!key.empty()) {
    if (!rest.empty()) {
      return InvalidArgument("bad number of arguments (found conflicting environment key)");
    }
    rest = {key};
    if (!range_end.empty()) rest.push_back(range_end);
  }
  ASSIGN_OR_RETURN(options.request, WatchRequestFrom(arguments));
  return options;
}

// Returns the environment variables that describe `event` to the user's program, as in etcdctl.
std::vector<std::string> VariablesOf(const mvccpb::Event& event, int64_t revision) {
  return {fmt::format("ETCD_WATCH_REVISION={}", revision),
          "ETCD_WATCH_EVENT_TYPE=" + GoQuoted(mvccpb::Event::EventType_Name(event.type())),
          "ETCD_WATCH_KEY=" + GoQuoted(event.kv().key()),
          "ETCD_WATCH_VALUE=" + GoQuoted(event.kv().value())};
}

// Prints to stderr. Flushes stdout first, so that the two streams stay in order.
void PrintLine(const std::string& line) {
  FlushOutput().IgnoreError();
  std::fputs((line + "\n").c_str(), stderr);
}

// Prints a response and runs the user's program for each event. Returns false if the program fails.
// If the response cancels the watch, `why` is the reason.
bool PrintResponse(const pb::WatchResponse& update, const WatchOptions& options,
                   const absl::Status& why, const Session& session) {
  static std::mutex printing;  // Several watches share the output.
  const std::lock_guard lock(printing);
  const int64_t revision = update.header().revision();
  if (update.canceled()) {
    PrintLine(fmt::format("watch was canceled ({})", Text(why)));
  } else if (update.events().empty()) {
    Print(fmt::format("progress notify: {}\n", revision));
  }
  Print(*Show(update, session.style()));
  FlushOutput().IgnoreError();  // A script may wait for this output.
  if (options.program.empty()) return true;
  for (const mvccpb::Event& event : update.events()) {
    const absl::Status ran = RunProgram(options.program, VariablesOf(event, revision)).status;
    if (ran.ok()) continue;
    PrintLine(fmt::format("command [{}] error ({})", fmt::join(options.program, " "), Text(ran)));
    return false;
  }
  return true;
}

bool PrintEvents(client::Watcher& watcher, const WatchOptions& options, const Session& session) {
  watcher.OnOutage(session.OutageWarning());
  while (const auto update = watcher.Next()) {
    if (!PrintResponse(*update, options, watcher.status(), session)) return false;
  }
  return true;
}

// One of the watches that `watch -i` reads from standard input.
struct RunningWatch {
  RunningWatch(const Session& session, WatchOptions entered)
      : options(std::move(entered)),
        watcher(session.rpc(), options.request),
        thread([this, &session] {
          if (PrintEvents(watcher, options, session)) return;
          FlushOutput().IgnoreError();
          // The user's program has failed. Exit from this thread, because the main thread is
          // blocked reading standard input.
          std::_Exit(kError);
        }) {}
  ~RunningWatch() { watcher.Cancel(); }

  const WatchOptions options;
  client::Watcher watcher;
  std::jthread thread;  // Declared last, so that it is joined first.
};

Outcome WatchLines(const Session& session) {
  static const Command commands = {
      .name = "",
      .children = {{.name = "watch", .flags = WatchArguments().flags}, {.name = "progress"}}};
  std::list<RunningWatch> watches;
  std::string line;
  while (std::getline(std::cin, line) && !std::cin.eof()) {
    ASSIGN_OR_RETURN(std::vector<std::string> words, SplitWords(line));
    if (words.empty() || (words[0] != "watch" && words[0] != "progress")) {
      PrintLine(fmt::format("Invalid command: {} (watch and progress supported)", line));
      continue;
    }
    if (words[0] == "progress") {
      for (RunningWatch& each : watches) each.watcher.RequestProgress();
      continue;
    }
    ASSIGN_OR_RETURN(const Arguments arguments, Parse(commands, {}, words));
    ASSIGN_OR_RETURN(WatchOptions options, WatchOptionsFrom(arguments.As<WatchArguments>()));
    watches.emplace_back(session, std::move(options));
  }
  return Fail(kInvalidInput, "error reading watch request line: EOF");
}

struct WatchCommandArguments : WatchArguments {
  bool interactive =
      Bind(&interactive, "interactive", "read watch commands from standard input", "", 'i');
};

Outcome RunWatch(const WatchCommandArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::WatchResponse()));
  const bool reads_stdin = arguments.interactive;
  ASSIGN_OR_RETURN(WatchOptions options, reads_stdin ? absl::StatusOr<WatchOptions>(WatchOptions())
                                                     : WatchOptionsFrom(arguments));

  // A watcher retries forever, so check first that the cluster can be reached.
  auto found = session.Call(client::kStatus, pb::StatusRequest());
  if (!found.ok()) return Fail(found);
  if (reads_stdin) return WatchLines(session);
  client::Watcher watcher(session.rpc(), options.request);
  if (!PrintEvents(watcher, options, session)) return kError;
  return Fail(kNotHealthy, "watch is canceled by the server");
}

}  // namespace

Command WatchCommand() {
  return {.name = "watch",
          .summary = "Watch a key or a range of keys for changes",
          .arguments = "[key] [range_end] [-- program arguments...]",
          .text =
              "Runs until interrupted. If an endpoint fails, the watch resumes on another one\n"
              "without losing or repeating events. If no member is available, kvctl prints one\n"
              "warning and keeps retrying.\n\n"
              "If you specify a program, kvctl runs it for each event, with\n"
              "ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE\n"
              "in its environment. With -i, it reads `watch ...` and `progress` commands from\n"
              "standard input. You can set KVCTL_WATCH_KEY and KVCTL_WATCH_RANGE_END instead of\n"
              "passing the arguments.\n\n"
              "Examples:\n"
              "  kvctl watch greeting\n"
              "  kvctl watch /debian/ --prefix --rev 1000 -w json\n"
              "  kvctl watch config -- sh -c 'echo changed at $ETCD_WATCH_REVISION'",
          .run = RunWatch,
          .variables = {"WATCH_KEY", "WATCH_RANGE_END"}};
}

}  // namespace kv::kvctl
