#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include <cstdio>
#include <cstdlib>
#include <list>
#include <mutex>
#include <thread>

#include "client/cpp/watcher.h"
#include "client/kvctl/cli/environment.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/keys/program.h"
#include "client/kvctl/keys/txn_syntax.h"
#include "client/kvctl/keys/watch_reload.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"

namespace kv::kvctl {
namespace {

// The keys to watch, and the program to run for each event.
struct WatchOptions {
  pb::WatchCreateRequest request;
  std::vector<std::string> program;  // Empty if there is no program.
  // Replaces the program's standard input, if set.
  std::optional<std::string_view> input;

  kvd::KeyRange keys() const { return {request.key(), request.range_end()}; }
};

absl::StatusOr<WatchOptions> WatchOptionsFrom(WatchArguments arguments) {
  // Read both variables with the same prefix: KVCTL if either is set with it, otherwise ETCDCTL.
  const bool has_kvctl_variables =
      !EnvironmentVariable("KVCTL_WATCH_KEY", EnvironmentVariable("KVCTL_WATCH_RANGE_END")).empty();
  const std::string prefix = has_kvctl_variables && !Quirks().etcd_variables ? "KVCTL" : "ETCDCTL";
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
  if (!options.program.empty() && !Quirks().lenient_arguments) {
    RETURN_IF_ERROR(CheckProgram(options.program[0]));
  }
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
    // etcdctl passes the revision of the response, which can be later than that of the event.
    const int64_t shown =
        Quirks().watch_passes_header_revision ? revision : event.kv().mod_revision();
    const absl::Status ran =
        RunProgram(options.program, VariablesOf(event, shown), options.input).status;
    if (ran.ok()) continue;
    PrintLine(fmt::format("command [{}] error ({})", fmt::join(options.program, " "), Text(ran)));
    if (!Quirks().terse_errors) {
      PrintLine("To keep watching after a failure, or for large values, use --reload.");
    }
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

// Starts a watch, or requests progress from the running ones.
absl::Status RunWatchLine(const Session& session, const std::string& line,
                          std::list<RunningWatch>& watches) {
  static const Command commands = {
      .name = "watch -i",
      .children = {{.name = "watch", .flags = WatchArguments().flags}, {.name = "progress"}}};
  ASSIGN_OR_RETURN(const std::vector<std::string> words, SplitWords(line));
  if (words.empty() && !Quirks().lenient_input) return absl::OkStatus();
  if (words.empty() || (words[0] != "watch" && words[0] != "progress")) {
    const std::string text =
        fmt::format("Invalid command: {} (watch and progress supported)", line);
    if (!Quirks().lenient_input) return OutOfRange(text);
    PrintLine(text);
    return absl::OkStatus();
  }
  if (words[0] == "progress") {
    if (words.size() > 1 && !Quirks().lenient_input) {
      return InvalidArgument("progress expects no arguments");
    }
    for (RunningWatch& each : watches) each.watcher.RequestProgress();
    return absl::OkStatus();
  }
  ASSIGN_OR_RETURN(const Arguments arguments, ParseCommandLine(commands, line));
  ASSIGN_OR_RETURN(WatchOptions options, WatchOptionsFrom(arguments.As<WatchArguments>()));
  RETURN_IF_ERROR(CheckNotPattern(session, options.keys()));
  if (!Quirks().watch_shares_stdin) {
    options.input = "";  // The program must not consume the next lines.
  }
  watches.emplace_back(session, std::move(options));
  return absl::OkStatus();
}

Outcome WatchLines(const Session& session) {
  const bool is_typed = !Quirks().lenient_input && isatty(STDIN_FILENO) != 0;
  std::list<RunningWatch> watches;
  InputLines lines;
  for (;;) {
    ASSIGN_OR_RETURN(const std::optional<std::string> line, lines.Next());
    if (!line) break;
    const absl::Status status = RunWatchLine(session, *line, watches);
    if (status.ok()) continue;
    if (!is_typed) return lines.AtLine(status);
    Fail(status);  // A person can type the line again.
  }
  if (Quirks().watch_ends_with_stdin || is_typed || watches.empty()) {
    return Fail(kInvalidInput, "error reading watch request line: EOF");
  }
  for (RunningWatch& each : watches) each.thread.join();
  return Fail(kNotHealthy, "watch is canceled by the server");
}

struct WatchCommandArguments : WatchArguments {
  bool interactive =
      Bind(&interactive, "interactive", "read watch commands from standard input", "", 'i');
  bool reload = Bind(&reload, "reload",
                     "run the program with the current contents, and again after each revision");
};

absl::Status CheckWatchMode(const WatchCommandArguments& arguments) {
  const bool has_event_flags = arguments.rev != 0 || arguments.prev_kv || arguments.progress_notify;
  if (arguments.reload && (has_event_flags || arguments.interactive || !arguments.separator)) {
    return InvalidArgument(
        "--reload requires a program after `--`, and cannot be combined with --rev, --prev-kv, "
        "--progress-notify or -i");
  }
  const bool has_keys = !arguments.rest.empty() || arguments.prefix || arguments.from_key;
  if (arguments.interactive && (has_keys || has_event_flags) && !Quirks().lenient_arguments) {
    return InvalidArgument("with -i, put the key, the flags and the program on each `watch` line");
  }
  return absl::OkStatus();
}

Outcome RunWatch(const WatchCommandArguments& arguments) {
  RETURN_IF_ERROR(CheckWatchMode(arguments));
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::WatchResponse()));
  const bool reads_stdin = arguments.interactive;
  ASSIGN_OR_RETURN(WatchOptions options, reads_stdin ? absl::StatusOr<WatchOptions>(WatchOptions())
                                                     : WatchOptionsFrom(arguments));

  // A watcher retries forever, so check first that the cluster can be reached.
  auto found = session.Call(client::kStatus, pb::StatusRequest());
  if (!found.ok()) return Fail(found);
  if (reads_stdin) return WatchLines(session);
  RETURN_IF_ERROR(CheckNotPattern(session, options.keys()));
  if (arguments.reload) return ReloadOnChanges(session, options.keys(), options.program);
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
              "in its environment, and exits if the program fails.\n\n"
              "With --reload, kvctl instead runs the program at the start and once per\n"
              "revision, with the output of `kvctl get` on its standard input and with\n"
              "ETCD_WATCH_REVISION and ETCD_WATCH_COUNT (the number of keys) in its\n"
              "environment. It keeps watching after a failure or a compaction.\n\n"
              "With -i, kvctl reads `watch ...` and `progress` commands from standard input.\n"
              "You can set KVCTL_WATCH_KEY and KVCTL_WATCH_RANGE_END instead of passing the\n"
              "arguments.\n\n"
              "Examples:\n"
              "  kvctl watch greeting\n"
              "  kvctl watch /debian/ --prefix --rev 1000 -w json\n"
              "  kvctl watch config --reload -- sh -c 'cat >app.conf'\n"
              "  kvctl watch config -- sh -c 'echo changed at $ETCD_WATCH_REVISION'",
          .run = RunWatch,
          .variables = {"WATCH_KEY", "WATCH_RANGE_END"}};
}

}  // namespace kv::kvctl
