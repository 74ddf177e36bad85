// The command `kvctl history`.
//
// It replays the key's events with a watch, because following revisions backwards with reads would
// stop at a deletion.
#include <fmt/format.h>

#include <algorithm>
#include <atomic>
#include <cstdio>
#include <deque>
#include <optional>
#include <string>
#include <utility>

#include "base/wildcard_hint.h"
#include "client/cpp/backend.h"
#include "client/cpp/watcher.h"
#include "client/kvctl/cli/periodic.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/output/readable.h"
#include "client/kvctl/remote/key_changes.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/store_queries.h"

namespace kv::kvctl {
namespace {

constexpr size_t kHistoryMargin = 10;
constexpr size_t kHistoryDiffLinesMax = 30;
// The interval between watch progress requests. It is longer than the 100 ms period at which etcd
// catches up lagging watchers.
constexpr absl::Duration kProgressRequestInterval = absl::Milliseconds(250);
// How long to wait for a watch response. The server may have to scan many unrelated events first.
constexpr absl::Duration kHistoryTimeout = absl::Minutes(1);

struct HistoryArguments : Arguments {
  int64_t limit = Bind(&limit, "limit", "print only this many of the latest versions (0: all)");
};

// Prints versions of a key, the oldest first. A deletion has the version number 0.
class HistoryPrinter {
 public:
  explicit HistoryPrinter(const HistoryArguments& arguments)
      : json_(WantsJson(arguments)), limit_(static_cast<size_t>(arguments.limit)) {}

  // Without --limit, prints the version at once. Otherwise keeps the newest ones for Flush().
  void Add(const mvccpb::KeyValue& version) {
    newest_versions_.push_back(version);
    if (newest_versions_.size() <= limit_) return;
    if (limit_ == 0) return Flush();
    previous_ = std::move(newest_versions_.front());
    newest_versions_.pop_front();
  }

  void Flush() {
    while (!newest_versions_.empty()) {
      if (json_) {
        PrintJson(newest_versions_.front());
      } else {
        PrintText(newest_versions_.front());
      }
      previous_ = std::move(newest_versions_.front());
      newest_versions_.pop_front();
      printed_ = true;
    }
  }

  bool printed() const { return printed_; }

 private:
  void PrintJson(const mvccpb::KeyValue& now) const {
    const char* change = "changed";
    if (now.version() == 0) change = "deleted";
    if (now.version() == 1) change = "created";
    Print(JsonLine({{"revision", now.mod_revision()},
                    {"version", now.version()},
                    {"change", change},
                    {"size", now.value().size()},
                    {"value", Base64(now.value())},
                    {"lease", now.lease() == 0 ? "" : fmt::format("{:016x}", now.lease())}}));
  }

  void PrintText(const mvccpb::KeyValue& now) const {
    if (!printed_) {
      Print(fmt::format("{:>8}  {:>7}  {:>7}  CHANGE\n", "REVISION", "VERSION", "SIZE"));
    }
    if (now.version() == 0) {
      return Print(fmt::format("{:8}  {:>7}  {:>7}  deleted\n", now.mod_revision(), "-", "-"));
    }
    const bool has_predecessor = previous_ && now.version() > 1;
    const bool differs = has_predecessor && previous_->value() != now.value();
    const bool fits = has_predecessor ? ChangeFitsInLine(previous_->value(), now.value())
                                      : FitsInLine(now.value());
    std::string change = differs ? "changed" : "same value";
    if (!has_predecessor) change = now.version() == 1 ? "created" : "oldest retained";
    if (fits && differs) {
      change =
          fmt::format("{} -> {}", ReadableQuoted(previous_->value()), ReadableQuoted(now.value()));
    }
    if (fits && !has_predecessor) change += ": " + ReadableQuoted(now.value());
    if (now.lease() != (has_predecessor ? previous_->lease() : 0)) {
      change += now.lease() == 0 ? ", no lease" : fmt::format(", lease {:016x}", now.lease());
    }
    Print(fmt::format("{:8}  {:7}  {:>7}  {}\n", now.mod_revision(), now.version(),
                      HumanBytes(now.value().size()), change));
    if (differs && !fits) {
      PrintDiff(previous_->value(), now.value(), kHistoryMargin, kHistoryDiffLinesMax);
    }
  }

  const bool json_;
  const size_t limit_;
  std::deque<mvccpb::KeyValue> newest_versions_;  // The newest `limit_` versions.
  std::optional<mvccpb::KeyValue> previous_;
  bool printed_ = false;
};

absl::StatusOr<pb::RangeResponse> ReadKeyAt(const Session& session, const std::string& key,
                                            int64_t revision) {
  pb::RangeRequest request = client::RequestFor({key});
  request.set_revision(revision);
  auto answer = session.Call(client::kRange, request);
  RETURN_IF_ERROR(StatusOf(answer));
  return std::move(answer.response);
}

// Warns if the server is an old etcd release whose progress notifications can overtake events.
void WarnOfEarlyProgress(const Session& session) {
  const std::string version = session.Call(client::kStatus, {}).response.version();
  const auto is_before = [&version](std::string_view series, int patch) {
    return version.starts_with(series) && ParseNumber<int>(version.substr(series.size())) < patch;
  };
  if (is_before("3.4.", 31) || is_before("3.5.", 13)) {
    Warn(fmt::format("with etcd {}, the history of a deleted key may be incomplete", version));
  }
}

// Adds to `history` the key's changes that are newer than revision `after`, up to and including the
// current version, which is in `now`.
absl::Status AddChanges(const Session& session, const std::string& key, int64_t after,
                        const pb::RangeResponse& now, HistoryPrinter& history) {
  const bool exists = !now.kvs().empty();
  const int64_t last = exists ? now.kvs(0).mod_revision() : now.header().revision();
  if (after >= last) return absl::OkStatus();
  pb::WatchCreateRequest request;
  request.set_key(key);
  request.set_start_revision(after + 1);
  client::Watcher watcher(session.rpc(), request, client::Watcher::Reconnect::kNo);
  // For a key that does not exist, only a progress notification shows that no more events will
  // come, so warn if the server's notifications are unreliable.
  if (!exists) WarnOfEarlyProgress(session);
  const absl::Duration timeout = std::max(kHistoryTimeout, session.call_options().timeout);
  // The timeout counts only time spent in watcher.Next(), because a pager may block the output.
  std::atomic<bool> waiting = false;
  std::atomic<int64_t> silent_periods = 0;
  const std::jthread progress_timer = RunEvery(kProgressRequestInterval, [&] {
    if (!waiting) return;
    if (!exists) watcher.RequestProgress();
    if (++silent_periods * kProgressRequestInterval > timeout) watcher.Cancel();
  });
  for (;;) {
    waiting = true;
    const auto response = watcher.Next();
    waiting = false;
    if (!response) break;
    if (response->compact_revision() > 0) {
      return absl::UnknownError(
          "the history was compacted while it was being read; run the command again");
    }
    if (response->canceled()) break;
    // A response without events is a progress notification: all events up to its revision have been
    // sent. Rely on that only for a missing key, which has no known last event to wait for.
    int64_t seen_revision =
        response->events().empty() && !exists ? response->header().revision() : 0;
    for (const mvccpb::Event& event : response->events()) {
      seen_revision = event.kv().mod_revision();
      if (seen_revision <= last) history.Add(event.kv());
    }
    if (seen_revision >= last || std::ferror(stdout) != 0) return absl::OkStatus();
    silent_periods = 0;
  }
  if (silent_periods.load() * kProgressRequestInterval > timeout) {
    return Unavailable(
        "the history is incomplete: no response for {}; try a longer --command-timeout",
        GoDuration(timeout));
  }
  const std::string text = "the history is incomplete: " + Text(watcher.status());
  // A lost connection has no details, so its status code has to choose the exit code.
  if (absl::IsUnavailable(watcher.status())) return Unavailable(text);
  return Reworded(watcher.status(), text);
}

Outcome ShowHistory(const HistoryArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const std::string& key = arguments.rest[0];
  ASSIGN_OR_RETURN(const pb::RangeResponse now, ReadKeyAt(session, key, 0));
  const StoreQueries store(session.rpc(), session.call_options());
  const absl::StatusOr<bool> compacted = store.IsCompacted(1, key);
  RETURN_IF_ERROR(AsGeneralError(compacted.status()));
  absl::StatusOr<int64_t> oldest = int64_t{1};
  if (*compacted) oldest = store.CompactedRevision(key);
  RETURN_IF_ERROR(AsGeneralError(oldest.status()));
  ASSIGN_OR_RETURN(const pb::RangeResponse first, ReadKeyAt(session, key, *oldest));
  if (*compacted) {
    PrintResult(arguments,
                fmt::format("(The history before revision {} has been compacted.)\n", *oldest), {});
  }
  HistoryPrinter history(arguments);
  if (!first.kvs().empty()) history.Add(first.kvs(0));
  const absl::Status status = AddChanges(session, key, *oldest, now, history);
  history.Flush();
  RETURN_IF_ERROR(status);
  if (!history.printed()) {
    PrintResult(arguments, fmt::format("The key {} has no history.\n", ReadableQuoted(key)), {});
    if (const std::string hint = WildcardHint(key); !hint.empty()) Warn(hint);
  }
  return kOk;
}

}  // namespace

Command HistoryCommand() {
  return {.name = "history",
          .summary = "Show a key's previous versions and what changed",
          .arguments = "<key>",
          .text =
              "Prints every version that hasn't been compacted, oldest first, even if the key\n"
              "has been deleted. Use `kvctl get KEY --rev N` to print a version in full, and\n"
              "`kvctl revert KEY --rev N` to restore it.\n\n"
              "Examples:\n"
              "  kvctl history greeting\n"
              "  kvctl history /registry/pods/default/web --limit 10",
          .run = WithUsageCheck(ShowHistory),
          .suggested_for = {"log", "versions"}};
}

}  // namespace kv::kvctl
