#include "tests/sim/watchers.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

namespace kv::sim {
namespace {

constexpr size_t kWatchersMax = 3;  // Open watchers of one client.
constexpr int64_t kAllWatchers = -1;

// A removed member may lag for ever without knowing that.
bool IsUpToDate(Cluster& cluster, const Host& host) {
  return host.serving() && host.machine().applied().index >= cluster.invariants().last_committed();
}

Row EventRowOf(const mvccpb::KeyValue& kv) {
  return {.key = kv.key(),
          .value = kv.value(),
          .create = kv.create_revision(),
          .mod = kv.mod_revision(),
          .version = kv.version(),
          .lease = kv.lease()};
}

Event EventOf(const mvccpb::Event& event) {
  Event told{.revision = event.kv().mod_revision(),
             .deletion = event.type() == mvccpb::Event::DELETE,
             .row = EventRowOf(event.kv())};
  if (event.has_prev_kv()) told.previous = EventRowOf(event.prev_kv());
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
  for (size_t client = 0; client < clients_.size(); ++client) Think(client);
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
  if (client.slow && !calm_ && scheduler_.Below(4) == 0) {
    client.stream->SetReading(false);
    scheduler_.After(scheduler_.Draw(options_.slow),
                     [stream = client.stream] { stream->SetReading(true); });
  }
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
