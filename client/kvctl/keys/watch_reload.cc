#include "client/kvctl/keys/watch_reload.h"

#include <fmt/format.h>

#include <map>
#include <utility>

#include "absl/time/clock.h"
#include "client/cpp/backend.h"
#include "client/cpp/range_reader.h"
#include "client/cpp/watcher.h"
#include "client/kvctl/keys/program.h"

namespace kv::kvctl {
namespace {

constexpr absl::Duration kReloadRetryDelay = absl::Milliseconds(500);

// A copy of the watched keys, so that a slow program doesn't need history that may be compacted.
class Reloader {
 public:
  Reloader(const Session& session, kvd::KeyRange keys, std::vector<std::string> program)
      : session_(session), keys_(std::move(keys)), program_(std::move(program)) {}

  absl::Status ReadAll() {
    client::RangeReader reader(session_.rpc(), client::RequestFor(keys_), session_.call_options());
    pairs_.clear();
    for (;;) {
      ASSIGN_OR_RETURN(const mvccpb::KeyValue* pair, reader.Next());
      if (pair == nullptr) break;
      pairs_[pair->key()] = *pair;
    }
    header_.set_cluster_id(reader.cluster_id());
    header_.set_revision(reader.revision());
    return absl::OkStatus();
  }

  // Runs the program for the state that ReadAll found and for each later one. Returns why the watch
  // ended.
  absl::Status Follow() {
    RunOnce();
    auto request = client::RequestFor<pb::WatchCreateRequest>(keys_);
    request.set_start_revision(header_.revision() + 1);
    request.set_progress_notify(true);  // Keeps an idle watch ahead of compaction.
    client::Watcher watcher(session_.rpc(), request, client::Watcher::Reconnect::kYes,
                            header_.cluster_id());
    watcher.OnOutage(session_.OutageWarning());
    while (const auto update = watcher.Next()) {
      const auto& events = update->events();
      for (int i = 0; i < events.size(); ++i) {
        const mvccpb::KeyValue& pair = events[i].kv();
        if (events[i].type() == mvccpb::Event::DELETE) {
          pairs_.erase(pair.key());
        } else {
          pairs_[pair.key()] = pair;
        }
        header_.set_revision(pair.mod_revision());
        // A response can hold several revisions, but never a part of one.
        if (i + 1 == events.size() || events[i + 1].kv().mod_revision() != pair.mod_revision()) {
          RunOnce();
        }
      }
    }
    return watcher.status();
  }

 private:
  // Returns what `kvctl get` would write to a pipe.
  std::string Contents() const {
    Style style = session_.style();
    style.values_only = keys_.end.empty() && style.format == Format::kSimple;
    if (style.values_only && !style.hex)
      return pairs_.empty() ? "" : pairs_.begin()->second.value();
    pb::RangeResponse response;
    *response.mutable_header() = header_;
    for (const auto& [key, pair] : pairs_) *response.add_kvs() = pair;
    response.set_count(response.kvs_size());
    return *Show(response, style);
  }

  void RunOnce() const {
    const ProgramResult result =
        RunProgram(program_,
                   {fmt::format("ETCD_WATCH_REVISION={}", header_.revision()),
                    fmt::format("ETCD_WATCH_COUNT={}", pairs_.size())},
                   Contents());
    if (result.status.ok()) return;
    Warn(fmt::format("{} failed at revision {} ({}); it runs again after the next change",
                     GoQuoted(program_[0]), header_.revision(), Text(result.status)));
  }

  const Session& session_;
  const kvd::KeyRange keys_;
  const std::vector<std::string> program_;
  pb::ResponseHeader header_;
  std::map<std::string, mvccpb::KeyValue> pairs_;
};

}  // namespace

Outcome ReloadOnChanges(const Session& session, const kvd::KeyRange& keys,
                        const std::vector<std::string>& program) {
  ForwardTermination();
  Reloader reloader(session, keys, program);
  absl::Status read = reloader.ReadAll();
  while (read.ok()) {
    const absl::Status end = reloader.Follow();
    if (!kvd::IsCompacted(end)) return Fail(kNotHealthy, "watch was canceled: " + Text(end));
    Warn(fmt::format("{}; continuing with the current contents", Text(end)));
    for (read = reloader.ReadAll(); !read.ok(); read = reloader.ReadAll()) {
      const bool is_transient = client::ClassifyError(client::Kind::kRead, read).retry;
      if (!is_transient && !kvd::IsCompacted(read)) break;
      absl::SleepFor(kReloadRetryDelay);
    }
  }
  return Fail(ExitCodeOf(read), ErrorText(read, client::WriteOutcome::kNotDone, ""));
}

}  // namespace kv::kvctl
