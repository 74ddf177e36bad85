#include "tests/bench/grpc_load.h"

#include <algorithm>
#include <cmath>
#include <deque>
#include <numeric>
#include <random>

#include "proto/etcd/rpc.pb.h"
#include "tests/bench/fields.h"
#include "tests/bench/grpc_connection.h"

namespace kv::bench {
namespace {

constexpr uint64_t kDrain = 30 * kSecond;
constexpr uint64_t kWatchersAreThere = 120 * kSecond;

// What all watchers have received so far.
struct WatchCount {
  int created = 0;
  uint64_t events = 0;
};

void CountAnswer(std::string_view answer, WatchCount& count) {
  while (!answer.empty()) {
    const int field = TakeField(answer).id;
    if (field == etcdserverpb::WatchResponse::kEventsFieldNumber) ++count.events;
    if (field == etcdserverpb::WatchResponse::kCreatedFieldNumber) ++count.created;
  }
}

// Executes one LoadPlan.
class Load {
 public:
  Load(const LoadPlan& plan, const NextRequest& next, const OnAnswer& answered,
       const LoadMoments& moments)
      : plan_(plan),
        next_(next),
        answered_(answered),
        moments_(moments),
        random_(plan.seed),
        due_(plan.slots()),
        free_slots_(plan.slots()) {
    std::iota(free_slots_.begin(), free_slots_.end(), size_t{0});
  }
  Load(const Load&) = delete;

  LoadOutcome Run() {
    const std::string& ca_file = plan_.credentials.ca_file;
    if (!ca_file.empty()) tls_ = NewTlsContext(ca_file);
    if (!ca_file.empty() && !tls_) return {.error = "cannot read " + ca_file};
    std::string error = Connect(plan_.connections, connections_);
    if (error.empty() && plan_.watch.watchers > 0) error = StartWatchers();
    if (!error.empty()) return {.error = error};
    start_ = Now();
    warm_at_ = start_ + static_cast<uint64_t>(plan_.warmup * 1e9);
    next_due_ = start_;
    if (plan_.warmup == 0) BecomeWarm();
    while (Issuing() || in_flight_ > 0) {
      const uint64_t now = Now();
      if (!warmed_ && now >= warm_at_) BecomeWarm();
      if (!Issuing() && now > last_issue_ + kDrain) break;
      Issue(now);
      if (!Wait()) return {.error = "a connection was lost; is the server up?"};
    }
    moments_.done();
    return {.issued = issued_,
            .unanswered = in_flight_,
            .seconds = static_cast<double>(last_issue_ - std::min(last_issue_, warm_at_)) / 1e9,
            .events = events_at_last_issue_ - events_when_warm_,
            .error = {}};
  }

 private:
  using Connections = std::vector<std::unique_ptr<Connection>>;

  // Returns an error, or an empty string.
  std::string Connect(int count, Connections& to) {
    for (int i = 0; i < count; ++i) {
      auto connection = std::make_unique<Connection>(
          poller_, plan_.endpoints[static_cast<size_t>(i) % plan_.endpoints.size()],
          plan_.credentials.token);
      if (std::string error = connection->Open(tls_.get()); !error.empty()) return error;
      to.push_back(std::move(connection));
    }
    return {};
  }

  std::string StartWatchers() {
    const WatchPlan& watch = plan_.watch;
    if (std::string error = Connect(watch.connections, watching_); !error.empty()) return error;
    for (int stream = 0; stream < watch.streams; ++stream) {
      Connection& connection = *watching_[static_cast<size_t>(stream % watch.connections)];
      const int32_t id = connection.OpenStream(
          "/etcdserverpb.Watch/Watch",
          [this](std::string_view answer) { CountAnswer(answer, watched_); },
          [](int, std::string_view) {});
      for (int watcher = stream; watcher < watch.watchers; watcher += watch.streams) {
        etcdserverpb::WatchRequest request;
        request.mutable_create_request()->set_key(watch.key(watcher));
        if (watch.all_keys) {
          request.mutable_create_request()->set_key("k");
          request.mutable_create_request()->set_range_end("l");
          request.mutable_create_request()->set_prev_kv(true);
        }
        connection.Send(id, request.SerializeAsString());
      }
    }
    const uint64_t until = Now() + kWatchersAreThere;
    while (watched_.created < watch.watchers) {
      if (!Wait()) return "a watch connection was lost; is the server up?";
      if (Now() > until) {
        return std::to_string(watched_.created) + " of " + std::to_string(watch.watchers) +
               " watchers were created within " + std::to_string(kWatchersAreThere / kSecond) +
               " s";
      }
    }
    return {};
  }

  bool Issuing() const {
    if (plan_.total > 0 && issued_ >= plan_.total) return false;
    return plan_.duration == 0 || Now() < start_ + static_cast<uint64_t>(plan_.duration * 1e9);
  }

  void BecomeWarm() {
    warmed_ = true;
    events_when_warm_ = watched_.events;
    moments_.warm();
  }

  void Issue(uint64_t now) {
    if (plan_.rate > 0) {
      while (next_due_ <= now && Issuing()) {
        backlog_.push_back(next_due_);
        next_due_ += Gap();
      }
    }
    for (auto& connection : connections_) {
      while (connection->streams() < plan_.streams && Issuing()) {
        uint64_t due = now;
        if (plan_.rate > 0) {
          if (backlog_.empty()) return;
          due = backlog_.front();
          backlog_.pop_front();
        }
        Send(*connection, due);
        ++issued_;
        ++in_flight_;
        last_issue_ = now;
        events_at_last_issue_ = std::max(watched_.events, events_when_warm_);
        if (plan_.rate > 0) break;  // Distribute an open loop over the connections.
      }
    }
    if (plan_.rate > 0)
      std::rotate(connections_.begin(), connections_.begin() + 1, connections_.end());
  }

  uint64_t Gap() {
    const double mean = 1e9 / plan_.rate;
    if (!plan_.poisson) return static_cast<uint64_t>(mean);
    const double uniform =
        (static_cast<double>(random_() >> 11) + 0.5) / static_cast<double>(uint64_t{1} << 53);
    return static_cast<uint64_t>(-std::log(uniform) * mean);
  }

  void Send(Connection& connection, uint64_t due) {
    const size_t slot = free_slots_.back();
    free_slots_.pop_back();
    due_[slot] = due;
    const auto ended = [this, slot](int status, std::string_view response) {
      --in_flight_;
      free_slots_.push_back(slot);
      if (due_[slot] < warm_at_) return;
      answered_(Now() - due_[slot], {.grpc_status = status, .message = std::string(response)});
    };
    const Request request = next_(slot);
    connection.Call(request.path, request.message, ended, plan_.keep_messages);
  }

  bool Wait() {
    if (plan_.rate == 0 || !Issuing()) return poller_.Poll(Now() + 50 * kMillisecond);
    return poller_.Poll(backlog_.empty() ? next_due_ : Now() + kMillisecond);
  }

  const LoadPlan& plan_;
  const NextRequest& next_;
  const OnAnswer& answered_;
  const LoadMoments& moments_;
  std::mt19937_64 random_;
  std::vector<uint64_t> due_;  // When the request in each slot was due.
  std::vector<size_t> free_slots_;
  Poller poller_;
  TlsContext tls_;
  WatchCount watched_;
  Connections connections_;
  Connections watching_;
  std::deque<uint64_t> backlog_;  // Due times of requests that wait for a free stream.
  uint64_t start_ = 0;
  uint64_t warm_at_ = 0;
  uint64_t next_due_ = 0;
  uint64_t last_issue_ = 0;
  uint64_t issued_ = 0;
  uint64_t in_flight_ = 0;
  uint64_t events_when_warm_ = 0;
  uint64_t events_at_last_issue_ = 0;
  bool warmed_ = false;
};

}  // namespace

LoadOutcome RunLoad(const LoadPlan& plan, const NextRequest& next, const OnAnswer& answered,
                    const LoadMoments& moments) {
  return Load(plan, next, answered, moments).Run();
}

Response CallOnce(const std::string& endpoint, const Credentials& credentials,
                  const Request& request) {
  Response got;
  const LoadPlan plan{
      .endpoints = {endpoint}, .total = 1, .keep_messages = true, .credentials = credentials};
  const LoadOutcome outcome = RunLoad(
      plan, [&](size_t) { return request; },
      [&](uint64_t, const Response& response) { got = response; }, {});
  if (!outcome.error.empty()) got.message = outcome.error;
  return got;
}

}  // namespace kv::bench
