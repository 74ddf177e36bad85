#include "tests/sim/watchers.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "tests/sim/native.h"

namespace kv::sim {
namespace {

constexpr size_t kWatchersMax = 3;  // Open watchers of one client.
constexpr int64_t kAllWatchers = -1;

// A removed member may lag for ever without knowing that.
bool IsUpToDate(Cluster& cluster, const Host& host) {
  return host.serving() && host.machine().applied().index >= cluster.invariants().last_committed();
}

Event EventOf(const mvccpb::Event& event) {
  Event told{.revision = event.kv().mod_revision(),
             .deletion = event.type() == mvccpb::Event::DELETE,
             .row = RowOf(event.kv())};
  if (event.has_prev_kv()) told.previous = RowOf(event.prev_kv());
  return told;
}

std::string Describe(const Event& event) {
  return fmt::format("{} {}={} at {}, create {}, version {}, lease {}{}",
                     event.deletion ? "deletion of" : "put", event.row.key, event.row.value,
                     event.revision, event.row.create, event.row.version, event.row.lease,
                     event.previous ? fmt::format(", previous value {} of revision {}",
                                                  event.previous->value, event.previous->mod)
                                    : "");
}

}  // namespace

Watchers::Watchers(Cluster* cluster, const WatchersOptions& options)
    : cluster_(cluster),
      scheduler_(cluster->scheduler()),
      options_(options),
      clients_(options.clients) {}

void Watchers::Start() {
  for (size_t client = 0; client < clients_.size(); ++client) {
    clients_[client].native = options_.native && client % 2 == 0;
    Think(client);
  }
}

void Watchers::Think(size_t client) {
  const Time pause = scheduler_.Draw(options_.between);
  scheduler_.After(pause, [this, client] {
    Act(client);
    Think(client);
  });
}

void Watchers::Act(size_t number) {
  Client& client = clients_[number];
  if (client.stream == nullptr) return Connect(client);
  if (calm_) {
    if (!IsUpToDate(*cluster_, *client.host)) Disconnect(client);
    return;
  }
  if (client.native) {
    const uint64_t choice = scheduler_.Below(8);
    if (choice == 0) client.watchers.back().open = false;
    if (choice < 3) return Disconnect(client);
    client.slow = !client.slow;
    return;
  }
  etcdserverpb::WatchRequest request;
  switch (scheduler_.Below(8)) {
    case 0:
    case 1:
      return AddWatcher(client);
    case 2: {
      if (client.by_id.empty()) return;
      const auto skip = static_cast<std::ptrdiff_t>(scheduler_.Below(client.by_id.size()));
      request.mutable_cancel_request()->set_watch_id(std::next(client.by_id.begin(), skip)->first);
      return client.stream->Write(request.SerializeAsString());
    }
    case 3:
    case 4:
      request.mutable_progress_request();
      return client.stream->Write(request.SerializeAsString());
    case 5:
      return Disconnect(client);
    default:
      client.slow = !client.slow;
  }
}

void Watchers::Connect(Client& client) {
  client.host = cluster_->DrawServing();
  if (client.host == nullptr || (calm_ && !IsUpToDate(*cluster_, *client.host))) return;
  if (client.native) return ConnectNative(client);
  const auto received = [this, &client](const std::string& bytes) {
    Receive(client, Parsed<etcdserverpb::WatchResponse>(bytes));
  };
  client.stream = client.host->port().Open(
      "/etcdserverpb.Watch/Watch", AsRoot(), {},
      {.message = received, .ended = [this, &client](const absl::Status&) { Disconnect(client); }});
  if (cluster_->tracing()) cluster_->Note(client.host, "gets a watch stream");
  for (Watcher& watcher : client.watchers) {
    if (watcher.open) Order(client, watcher);
  }
  if (client.watchers.empty()) AddWatcher(client);
}

void Watchers::ConnectNative(Client& client) {
  if (client.watchers.empty() || !client.watchers.back().open) {
    Watcher& added = client.watchers.emplace_back();
    added.native = true;
    added.key = fmt::format("k{:03}", scheduler_.Below(options_.keys));
    if (scheduler_.Below(4) > 0) {
      added.key.pop_back();
      added.end = PrefixEnd(added.key);
    }
    if (!calm_ && scheduler_.Below(2) == 0) {
      added.next = 2 + static_cast<int64_t>(scheduler_.Below(static_cast<uint64_t>(seen_)));
      added.heard.push_back({.what = Heard::What::kBegins, .revision = added.next});
    }
  }
  Watcher& watcher = client.watchers.back();
  kvd::v1::WatchRequest request;
  watcher.end.empty() ? request.set_key(watcher.key) : request.set_prefix(watcher.key);
  if (watcher.next == 0) {
    watcher.contents.clear();
    request.set_send_contents(true);
  } else {
    request.set_after_revision(watcher.next - 1);
  }
  const auto received = [this, &client](const std::string& bytes) {
    ReceiveNative(client, Parsed<kvd::v1::WatchResponse>(bytes));
  };
  const auto ended = [this, &client, &watcher](const absl::Status& status) {
    if (status.ok() || absl::IsInvalidArgument(status)) {
      FailRun("a valid native watch was refused or ended: " + status.ToString());
    }
    if (watcher.next != 0 && absl::IsOutOfRange(status) &&
        absl::StrContains(status.message(), "compacted")) {
      watcher.heard.push_back({.what = Heard::What::kTooOld, .revision = watcher.next});
      watcher.open = false;
    }
    Disconnect(client);
  };
  client.stream =
      client.host->port().Open("/kvd.v1.KV/Watch", AsRoot(), request.SerializeAsString(),
                               {.message = received, .ended = ended});
  if (cluster_->tracing()) cluster_->Note(client.host, "gets a native watch stream");
}

void Watchers::ReceiveNative(Client& client, const kvd::v1::WatchResponse& response) {
  MaybeStopReading(client);
  Watcher& watcher = client.watchers.back();
  const int64_t revision = response.revision();
  seen_ = std::max(seen_, revision);
  for (const kvd::v1::Pair& pair : response.contents()) watcher.contents.push_back(RowOf(pair));
  if (watcher.next == 0) {
    if (revision == 0) return;
    watcher.next =
        response.events().empty() ? revision + 1 : response.events(0).pair().mod_revision();
    watcher.contents_revision = watcher.next - 1;
    watcher.heard.push_back({.what = Heard::What::kBegins, .revision = watcher.next});
  }
  for (const kvd::v1::Event& event : response.events()) {
    ++heard_;
    const Event told{.revision = event.pair().mod_revision(),
                     .deletion = event.type() == kvd::v1::Event::TYPE_DELETE,
                     .row = RowOf(event.pair())};
    if (told.revision > revision) FailRun("a watch response has events newer than its revision");
    watcher.heard.push_back({.what = Heard::What::kEvent, .event = told});
  }
  // This also detects a revision that is split between responses.
  watcher.heard.push_back({.what = Heard::What::kProgress, .revision = revision});
  watcher.next = std::max(watcher.next, revision + 1);
}

void Watchers::MaybeStopReading(Client& client) {
  if (client.slow && !calm_ && scheduler_.Below(4) == 0) {
    client.stream->SetReading(false);
    scheduler_.After(scheduler_.Draw(options_.slow),
                     [stream = client.stream] { stream->SetReading(true); });
  }
}

bool Watchers::HasRightContents(const Watcher& watcher, const std::vector<Event>& events) {
  if (watcher.next == 0) return true;  // They are incomplete.
  std::map<std::string, Row> rows;
  for (const Event& event : events) {
    if (event.revision > watcher.contents_revision) break;
    if (!watcher.Wants(event)) continue;
    rows[event.row.key] = NativeView(event.row);
    if (event.deletion) rows.erase(event.row.key);
  }
  std::vector<Row> expected;
  for (const auto& [key, row] : rows) expected.push_back(row);
  return watcher.contents == expected;
}

void Watchers::Disconnect(Client& client) {
  std::exchange(client.stream, nullptr)->Cancel();
  client.by_id.clear();
  client.ordered.clear();
}

void Watchers::AddWatcher(Client& client) {
  const auto open = static_cast<size_t>(std::count_if(
      client.watchers.begin(), client.watchers.end(), [](const Watcher& l) { return l.open; }));
  if (open >= kWatchersMax) return;
  Watcher& watcher = client.watchers.emplace_back();
  watcher.key = fmt::format("k{:03}", scheduler_.Below(options_.keys));
  if (scheduler_.Below(4) > 0) {
    watcher.end = fmt::format("k{:03}~", scheduler_.Below(options_.keys));
    if (watcher.end < watcher.key) std::swap(watcher.key, watcher.end);
  }
  const uint64_t start = scheduler_.Below(8);
  if (start < 4)
    watcher.next = 1 + static_cast<int64_t>(scheduler_.Below(static_cast<uint64_t>(seen_)));
  if (start == 4) watcher.next = seen_ + 1 + static_cast<int64_t>(scheduler_.Below(20));
  watcher.previous = scheduler_.Below(2) == 0;
  const uint64_t filter = scheduler_.Below(10);
  watcher.puts = filter != 0;
  watcher.deletions = filter != 1;
  watcher.reports = scheduler_.Below(2) == 0;
  if (watcher.next != 0)
    watcher.heard.push_back({.what = Heard::What::kBegins, .revision = watcher.next});
  Order(client, watcher);
}

void Watchers::Order(Client& client, Watcher& watcher) {
  using Create = etcdserverpb::WatchCreateRequest;
  client.ordered.push_back(&watcher);
  etcdserverpb::WatchRequest request;
  Create& create = *request.mutable_create_request();
  create.set_key(watcher.key);
  create.set_range_end(watcher.end);
  create.set_start_revision(watcher.next);
  create.set_prev_kv(watcher.previous);
  create.set_progress_notify(watcher.reports);
  if (!watcher.puts) create.add_filters(Create::NOPUT);
  if (!watcher.deletions) create.add_filters(Create::NODELETE);
  client.stream->Write(request.SerializeAsString());
}

void Watchers::Receive(Client& client, const etcdserverpb::WatchResponse& response) {
  if (!response.cancel_reason().empty()) {
    FailRun("a valid watcher was refused or ended: " + response.cancel_reason());
  }
  MaybeStopReading(client);
  seen_ = std::max(seen_, response.header().revision());
  if (response.created()) {
    Watcher& watcher = *client.ordered.front();
    client.ordered.pop_front();
    client.by_id[response.watch_id()] = &watcher;
    if (watcher.next != 0) return;
    watcher.next = response.header().revision() + 1;
    watcher.heard.push_back({.what = Heard::What::kBegins, .revision = watcher.next});
  } else if (response.watch_id() == kAllWatchers) {
    for (const auto& [id, watcher] : client.by_id) Hear(client, *watcher, response);
  } else {
    const auto found = client.by_id.find(response.watch_id());
    if (found == client.by_id.end()) FailRun("a response names a watcher that does not exist");
    Hear(client, *found->second, response);
    if (response.canceled()) client.by_id.erase(found);
  }
}

void Watchers::Hear(Client& client, Watcher& watcher, const etcdserverpb::WatchResponse& response) {
  const int64_t revision = response.header().revision();
  if (const int64_t compacted = response.compact_revision(); compacted != 0) {
    watcher.heard.push_back({.what = Heard::What::kCompacted, .revision = compacted});
    if (watcher.next >= compacted) FailRun("a watcher was ended by an older compaction");
    watcher.next = compacted;
    Order(client, watcher);
  } else if (response.canceled()) {
    watcher.open = false;
  } else if (response.events().empty()) {
    watcher.heard.push_back({.what = Heard::What::kProgress, .revision = revision});
    watcher.next = std::max(watcher.next, revision + 1);
  }
  for (const mvccpb::Event& event : response.events()) {
    ++heard_;
    watcher.heard.push_back({.what = Heard::What::kEvent, .event = EventOf(event)});
    watcher.next = event.kv().mod_revision() + 1;
    if (event.kv().mod_revision() > revision) {
      FailRun("a watch response has events newer than the revision in its header");
    }
  }
  // Some clients resume after this header, so it promises as much as a progress notification.
  if (!response.events().empty()) {
    watcher.heard.push_back({.what = Heard::What::kProgress, .revision = revision});
  }
}

bool Watchers::Watcher::Wants(const Event& event) const {
  if (!(event.deletion ? deletions : puts)) return false;
  if (end.empty()) return event.row.key == key;
  return event.row.key >= key && event.row.key < end;
}

bool Watchers::AreCurrent(const std::vector<Event>& events) const {
  for (const Client& client : clients_) {
    for (const Watcher& watcher : client.watchers) {
      if (!watcher.open) continue;
      const auto last =
          std::find_if(events.rbegin(), events.rend(),
                       [&watcher](const Event& event) { return watcher.Wants(event); });
      if (last != events.rend() && watcher.next <= last->revision) return false;
    }
  }
  return true;
}

std::optional<std::string> Watchers::Check(const std::vector<Event>& events,
                                           const std::vector<int64_t>& compactions) const {
  for (size_t client = 0; client < clients_.size(); ++client) {
    for (const Watcher& watcher : clients_[client].watchers) {
      if (auto fault = Check(watcher, events, compactions)) {
        return fmt::format("client {}, watching {}..{}, {}", client, watcher.key, watcher.end,
                           *fault);
      }
    }
  }
  return std::nullopt;
}

// Compares what the watcher received with the history, event by event.
std::optional<std::string> Watchers::Check(const Watcher& watcher, const std::vector<Event>& events,
                                           const std::vector<int64_t>& compactions) const {
  if (!HasRightContents(watcher, events)) {
    return fmt::format("received the wrong contents for revision {}", watcher.contents_revision);
  }
  auto due = events.end();
  const auto skip = [&] {
    while (due != events.end() && !watcher.Wants(*due)) ++due;
  };
  const auto begin_at = [&](int64_t revision) {
    due = std::lower_bound(events.begin(), events.end(), revision,
                           [](const Event& event, int64_t at) { return event.revision < at; });
    skip();
  };
  for (const Heard& heard : watcher.heard) {
    switch (heard.what) {
      case Heard::What::kBegins:
        begin_at(heard.revision);
        break;
      case Heard::What::kCompacted:
        if (std::find(compactions.begin(), compactions.end(), heard.revision) ==
            compactions.end()) {
          return fmt::format("received a compaction at {} that never happened", heard.revision);
        }
        begin_at(heard.revision);
        break;
      case Heard::What::kTooOld:
        if (compactions.empty() || compactions.back() < heard.revision) {
          return fmt::format("was told that revision {} is compacted, but it isn't",
                             heard.revision);
        }
        break;
      case Heard::What::kProgress:
        if (due != events.end() && due->revision <= heard.revision) {
          return fmt::format("got a header with revision {} but had missed: {}", heard.revision,
                             Describe(*due));
        }
        break;
      case Heard::What::kEvent: {
        if (due == events.end()) {
          return fmt::format("received an unexpected event: {}", Describe(heard.event));
        }
        Event expected = *due;
        if (watcher.native) expected.row = NativeView(expected.row);
        // The previous value may be gone if this revision is the oldest one after a compaction.
        const bool may_lack =
            std::find(compactions.begin(), compactions.end(), due->revision) != compactions.end();
        if (!watcher.previous || (may_lack && !heard.event.previous)) expected.previous.reset();
        if (heard.event != expected) {
          return fmt::format("received \"{}\" instead of \"{}\"", Describe(heard.event),
                             Describe(expected));
        }
        ++due;
        skip();
        break;
      }
    }
  }
  if (watcher.open && due != events.end()) {
    return "missed: " + Describe(*due);
  }
  return std::nullopt;
}

}  // namespace kv::sim
