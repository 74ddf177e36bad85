#include "tests/bench/kubernetes_load.h"

#include <absl/strings/str_cat.h>
#include <malloc.h>
#include <unistd.h>

#include <chrono>
#include <csignal>
#include <cstdio>
#include <map>
#include <memory>
#include <optional>
#include <random>
#include <utility>

#include "proto/etcd/rpc.pb.h"
#include "tests/bench/event_check.h"
#include "tests/bench/fields.h"
#include "tests/bench/figures.h"
#include "tests/bench/grpc_connection.h"
#include "tests/bench/kubernetes_objects.h"

namespace kv::bench {
namespace {

namespace pb = etcdserverpb;

constexpr const char* kRangePath = "/etcdserverpb.KV/Range";
constexpr const char* kTxnPath = "/etcdserverpb.KV/Txn";
constexpr uint64_t kNever = uint64_t{1} << 62;
constexpr uint64_t kTick = 50 * kMillisecond;  // Also the time until a retry.
constexpr uint64_t kPause = 100 * kMillisecond;
constexpr uint64_t kPatience = 120 * kSecond;
constexpr uint64_t kEventsPerLease = 1000;

template <typename... Parts>
[[noreturn]] void Fail(const Parts&... parts) {
  std::fprintf(stderr, "kvbench: %s\n", absl::StrCat(parts...).c_str());
  std::exit(1);
}

uint64_t Nanoseconds(double seconds) { return static_cast<uint64_t>(seconds * 1e9); }
double Seconds(uint64_t nanoseconds) { return static_cast<double>(nanoseconds) / 1e9; }

// Every response has its header in field 1.
int64_t RevisionOf(std::string_view response) {
  return FindField(FindField(response, 1).bytes, pb::ResponseHeader::kRevisionFieldNumber).number;
}

Change ReadKeyValue(std::string_view bytes) {
  using Pair = mvccpb::KeyValue;
  return {.revision = FindField(bytes, Pair::kModRevisionFieldNumber).number,
          .object = NumberOfKey(FindField(bytes, Pair::kKeyFieldNumber).bytes),
          .stamp = Objects::StampOf(FindField(bytes, Pair::kValueFieldNumber).bytes)};
}

pb::RangeRequest AllOf(Kind kind, int64_t page) {
  pb::RangeRequest range;
  range.set_key(PrefixOf(kind));
  range.set_range_end(RangeEndOf(kind));
  range.set_limit(page);
  return range;
}

// The connections of the API servers. If a member dies, its API server connects to the next one.
class ApiServers {
 public:
  ApiServers(const std::vector<std::string>& endpoints, const Credentials& credentials)
      : endpoints_(endpoints), token_(credentials.token) {
    if (!credentials.ca_file.empty()) {
      tls_ = NewTlsContext(credentials.ca_file);
      if (!tls_) Fail("cannot read ", credentials.ca_file);
    }
    for (const std::string& endpoint : endpoints) {
      connections_.push_back(std::make_unique<Connection>(poller_, endpoint, token_));
      const std::string error = connections_.back()->Open(tls_.get());
      if (!error.empty()) Fail(error);
    }
  }

  size_t size() const { return connections_.size(); }
  Connection& operator[](size_t server) { return *connections_[server % size()]; }
  const std::map<std::string, uint64_t>& errors() const { return errors_; }

  void Retry(int status, std::function<void()> again) {
    ++errors_[std::to_string(status)];
    retries_.emplace_back(Now() + kTick, std::move(again));
  }

  // Repeats the request until it succeeds.
  void Call(size_t server, const char* path, const std::string& request,
            const Connection::OnMessage& done, uint64_t since = Now()) {
    (*this)[server].Call(path, request, [=, this](int status, std::string_view response) {
      if (status == 0) return done(response);
      if (Now() > since + kPatience / 4) Fail(path, " keeps failing with gRPC status ", status);
      Retry(status, [=, this] { Call(server, path, request, done, since); });
    });
  }

  void Poll(uint64_t deadline) {
    if (!poller_.Poll(deadline)) {
      for (size_t server = 0; server < size(); ++server) {
        if (connections_[server]->lost()) Reconnect(server);
      }
    }
    for (; !retries_.empty() && retries_.front().first <= Now(); retries_.pop_front()) {
      retries_.front().second();
    }
  }

  void Await(const char* what, const std::function<bool()>& done, uint64_t patience = kPatience) {
    for (const uint64_t until = Now() + patience; !done(); Poll(Now() + kTick)) {
      if (Now() > until) Fail("timeout while waiting for ", what);
    }
  }

 private:
  void Reconnect(size_t server) {
    for (size_t step = 1; step <= size(); ++step) {
      auto next =
          std::make_unique<Connection>(poller_, endpoints_[(server + step) % size()], token_);
      if (next->Open(tls_.get()).empty())
        return std::exchange(connections_[server], std::move(next))->Abort();
    }
    Fail("cannot connect to any member");
  }

  const std::vector<std::string>& endpoints_;
  const std::string token_;
  TlsContext tls_;
  Poller poller_;
  std::vector<std::unique_ptr<Connection>> connections_;
  std::deque<std::pair<uint64_t, std::function<void()>>> retries_;
  std::map<std::string, uint64_t> errors_;  // By gRPC status.
};

// Measures what the members and this process use from its construction on.
class Meter {
 public:
  explicit Meter(const std::vector<int>& pids) : pids_(pids) {
    for (int pid : pids) before_.push_back(UsageOf(pid).cpu_seconds);
  }

  Json Read(uint64_t operations) const {
    const double seconds = Seconds(Now() - start_);
    const double own = UsageOf(getpid()).cpu_seconds - own_;
    const auto count = static_cast<double>(operations);
    Json out;
    out["seconds"] = seconds;
    out["operations"] = operations;
    out["per_second"] = count / seconds;
    double sum = 0;
    for (size_t i = 0; i < pids_.size(); ++i) {
      const Usage usage = UsageOf(pids_[i]);
      sum += usage.cpu_seconds - before_[i];
      out["cores"].push_back((usage.cpu_seconds - before_[i]) / seconds);
      out["rss_bytes"].push_back(usage.rss_bytes);
    }
    out["server_cpu_seconds"] = sum;
    out["server_cpu_us_per_op"] = sum * 1e6 / count;
    out["client_cpu_us_per_op"] = own * 1e6 / count;
    out["client_cores"] = own / seconds;
    return out;
  }

 private:
  const std::vector<int>& pids_;
  const uint64_t start_ = Now();
  const double own_ = UsageOf(getpid()).cpu_seconds;
  std::vector<double> before_;
};

// Reads a range page by page, at the revision of the first page. It must live until it is done.
class PagedList {
 public:
  PagedList(ApiServers& servers, pb::RangeRequest range, Connection::OnMessage visit = {})
      : servers_(servers), range_(std::move(range)), visit_(std::move(visit)) {
    RequestPage();
  }

  void Await() {
    servers_.Await("a list", [this] { return done(); }, 10 * kPatience);
  }
  bool done() const { return end_ != 0; }
  int64_t revision() const { return range_.revision(); }
  uint64_t count() const { return count_; }
  uint64_t bytes() const { return bytes_; }
  double seconds() const { return Seconds(end_ - start_); }

 private:
  void RequestPage() {
    servers_.Call(0, kRangePath, range_.SerializeAsString(),
                  [this](std::string_view page) { OnPage(page); });
  }

  void OnPage(std::string_view page) {
    using Page = pb::RangeResponse;
    if (revision() == 0) {
      range_.set_revision(RevisionOf(page));
      expected_ = static_cast<uint64_t>(FindField(page, Page::kCountFieldNumber).number);
    }
    bytes_ += page.size();
    std::string_view last;
    ForEachField(page, Page::kKvsFieldNumber, [&](std::string_view pair) {
      ++count_;
      last = pair;
      if (visit_) visit_(pair);
    });
    range_.set_key(std::string(FindField(last, mvccpb::KeyValue::kKeyFieldNumber).bytes) + '\0');
    if (FindField(page, Page::kMoreFieldNumber).number != 0) return RequestPage();
    if (count_ != expected_) Fail("a list returned ", count_, " of ", expected_, " keys");
    end_ = Now();
  }

  ApiServers& servers_;
  pb::RangeRequest range_;
  const Connection::OnMessage visit_;
  const uint64_t start_ = Now();
  uint64_t end_ = 0;
  uint64_t expected_ = 0;
  uint64_t count_ = 0;
  uint64_t bytes_ = 0;
};

// The latencies of one run, without its warm-up and its failover. The failover lasts from the kill
// until a second after the first new write succeeds, so the length of an election does not matter.
struct Timings {
  uint64_t warm = kNever;
  uint64_t killed = kNever;
  uint64_t recovered = kNever;
  Histogram writes;
  Histogram events;
  std::map<uint64_t, uint64_t> slow;  // When slow writes were due, and their longest waits.

  void Add(Histogram& to, uint64_t due) {
    if (due < warm || (due >= killed && due <= recovered + kSecond)) return;
    // A wait that the kill interrupts counts until the kill.
    const uint64_t wait = (due < killed ? std::min(Now(), killed) : Now()) - due;
    to.Add(wait);
    if (wait > kPause) slow[due] = wait;
  }

  // Slow writes and events that overlap in time are one pause.
  Json Pauses() const {
    const std::chrono::duration<double> wall = std::chrono::system_clock::now().time_since_epoch();
    const double offset = wall.count() - Seconds(Now());
    Json pauses = Json::array();
    for (auto next = slow.begin(); next != slow.end();) {
      const uint64_t start = next->first;
      uint64_t end = start;
      uint64_t longest = 0;
      for (; next != slow.end() && next->first <= end; ++next) {
        end = std::max(end, next->first + next->second);
        longest = std::max(longest, next->second);
      }
      Json& pause = pauses.emplace_back();
      pause["unix_time"] = offset + Seconds(start);
      pause["second_of_run"] = Seconds(start - warm);
      pause["ms"] = (end - start) / kMillisecond;
      pause["longest_wait_ms"] = longest / kMillisecond;
    }
    return pauses;
  }
};

// One API server's watch of one kind, for changes after `revision`. It resumes if its stream ends.
class KindWatcher {
 public:
  KindWatcher(ApiServers& servers, size_t server, Kind kind, int64_t revision, Timings& timings)
      : servers_(servers), server_(server), kind_(kind), revision_(revision), timings_(timings) {
    Open();
  }

  void RequestProgress() {
    pb::WatchRequest request;
    request.mutable_progress_request();
    if (created_) servers_[server_].Send(stream_, request.SerializeAsString());
  }

  bool created() const { return created_; }
  Kind kind() const { return kind_; }
  int64_t revision() const { return revision_; }
  const Changes& received() const { return received_; }
  std::string Name() const { return absl::StrCat("watcher ", server_, " of ", PrefixOf(kind_)); }

 private:
  void Open() {
    stream_ = servers_[server_].OpenStream(
        "/etcdserverpb.Watch/Watch", [this](std::string_view response) { OnResponse(response); },
        [this](int status, std::string_view) {
          created_ = false;
          servers_.Retry(status, [this] { Open(); });
        });
    pb::WatchRequest request;
    pb::WatchCreateRequest& create = *request.mutable_create_request();
    create.set_key(PrefixOf(kind_));
    create.set_range_end(RangeEndOf(kind_));
    create.set_start_revision(revision_ + 1);
    create.set_prev_kv(true);
    create.set_progress_notify(true);
    servers_[server_].Send(stream_, request.SerializeAsString());
  }

  void OnResponse(std::string_view response) {
    using Watched = pb::WatchResponse;
    bool progress = true;
    for (std::string_view rest = response; !rest.empty();) {
      const Field field = TakeField(rest);
      if (field.id == Watched::kCanceledFieldNumber) Fail("the store canceled ", Name());
      if (field.id == Watched::kCreatedFieldNumber) created_ = true;
      if (field.id == Watched::kEventsFieldNumber) OnEvent(field.bytes);
      if (field.id > Watched::kWatchIdFieldNumber) progress = false;
    }
    if (progress) revision_ = std::max(revision_, RevisionOf(response));
  }

  void OnEvent(std::string_view event) {
    using Event = mvccpb::Event;
    // The leases of an earlier run may expire.
    if (kind_ == kEvent && FindField(event, Event::kTypeFieldNumber).number == Event::DELETE)
      return;
    Change change = ReadKeyValue(FindField(event, Event::kKvFieldNumber).bytes);
    change.previous = ReadKeyValue(FindField(event, Event::kPrevKvFieldNumber).bytes).revision;
    if (change.revision <= revision_) {
      Fail(Name(), " got revision ", change.revision, " after revision ", revision_);
    }
    revision_ = change.revision;
    received_.push_back(change);
    timings_.Add(timings_.events, change.stamp);
  }

  ApiServers& servers_;
  const size_t server_;
  const Kind kind_;
  int64_t revision_;  // All changes up to this one have arrived.
  Timings& timings_;
  int32_t stream_ = 0;
  bool created_ = false;
  Changes received_;
};

// Writes objects by compare-and-swap, and repeats each write until it has succeeded. The due time
// of a write is its id and the stamp of its value. A key has one write at a time, so after an error
// the stored stamp tells whether the write has happened.
class ObjectWriter {
 public:
  ObjectWriter(ApiServers& servers, const Objects& objects, Timings& timings)
      : servers_(servers), objects_(objects), timings_(timings) {}

  void LearnRevisions(Kind kind, uint64_t count) {
    std::vector<int64_t>& revisions = revisions_[kind];
    revisions.resize(count);
    pb::RangeRequest range = AllOf(kind, 50'000);
    range.set_keys_only(true);
    PagedList list(servers_, range, [&](std::string_view pair) {
      const Change stored = ReadKeyValue(pair);
      if (stored.object < count) revisions[stored.object] = stored.revision;
    });
    list.Await();
    if (count == 0 || std::ranges::count(revisions, 0) > 0) {
      Fail("keys are missing in ", PrefixOf(kind), "; run the phase 'fill' first");
    }
    revision_ = list.revision();
    // So that a run writes other keys than the run before.
    turns_.fill(static_cast<uint64_t>(revision_));
  }

  void GrantEventLease() {
    pb::LeaseGrantRequest grant;
    grant.set_ttl(3660);
    servers_.Call(started_, "/etcdserverpb.Lease/LeaseGrant", grant.SerializeAsString(),
                  [this](std::string_view response) {
                    event_lease_ =
                        FindField(response, pb::LeaseGrantResponse::kIDFieldNumber).number;
                  });
  }

  // `due` must be unique. Returns false if all objects of the kind are being written.
  bool Start(Kind kind, uint64_t due) {
    Write write{.kind = kind, .server = started_};
    if (kind == kEvent) {
      write.object = ++turns_[kind];
      if (write.object % kEventsPerLease == 0) GrantEventLease();
    } else {
      std::vector<int64_t>& revisions = revisions_[kind];
      if (busy_[kind] == revisions.size()) return false;
      while (write.previous == 0) {
        // Steps of a large prime visit all objects in turn, in a scattered order.
        write.object = ++turns_[kind] * 2'654'435'761 % revisions.size();
        write.previous = std::exchange(revisions[write.object], 0);
      }
      write.stale = updates_++ % 100 == 0;
    }
    ++started_;
    ++busy_[kind];
    pending_.emplace(due, write);
    Send(due);
    return true;
  }

  // etcd answers a write that it forwarded to a dead leader only after a timeout of 7 s.
  void RepeatWritesBefore(uint64_t time) {
    for (const auto& [due, write] : pending_) {
      if (due < time) Send(due);
    }
  }

  const Changes& SortedChanges(Kind kind) {
    std::sort(written_[kind].begin(), written_[kind].end());
    return written_[kind];
  }

  size_t pending() const { return pending_.size(); }
  uint64_t oldest_due() const { return pending_.empty() ? kNever : pending_.begin()->first; }
  uint64_t finished() const { return started_ - pending(); }
  uint64_t conflicts() const { return conflicts_; }
  int64_t revision() const { return revision_; }
  bool has_event_lease() const { return event_lease_ != 0; }

 private:
  struct Write {
    Kind kind;
    size_t server;
    uint64_t object = 0;
    int64_t previous = 0;
    bool stale = false;
  };

  void Send(uint64_t due) {
    const auto found = pending_.find(due);
    if (found == pending_.end()) return;
    const Write& write = found->second;
    const std::string key = ObjectKey(write.kind, write.object);
    txn_.Clear();
    pb::Compare& compare = *txn_.add_compare();
    compare.set_key(key);
    compare.set_target(pb::Compare::MOD);
    compare.set_mod_revision(write.previous - (write.stale ? 1 : 0));
    pb::PutRequest& put = *txn_.add_success()->mutable_request_put();
    put.set_key(key);
    put.set_value(objects_.Value(write.kind, write.object, due));
    if (write.kind == kEvent) put.set_lease(event_lease_);
    txn_.add_failure()->mutable_request_range()->set_key(key);
    servers_[write.server].Call(kTxnPath, txn_.SerializeAsString(),
                                [this, due](int status, std::string_view response) {
                                  if (status == 0) return OnResponse(due, response);
                                  servers_.Retry(status, [this, due] { Send(due); });
                                });
  }

  void OnResponse(uint64_t due, std::string_view response) {
    const auto found = pending_.find(due);
    if (found == pending_.end()) return;
    Write& write = found->second;
    int64_t revision = RevisionOf(response);
    if (FindField(response, pb::TxnResponse::kSucceededFieldNumber).number == 0) {
      response = FindField(response, pb::TxnResponse::kResponsesFieldNumber).bytes;
      response = FindField(response, pb::ResponseOp::kResponseRangeFieldNumber).bytes;
      const Change stored =
          ReadKeyValue(FindField(response, pb::RangeResponse::kKvsFieldNumber).bytes);
      if (stored.stamp != due) {
        if (stored.revision != write.previous) {
          Fail(ObjectKey(write.kind, write.object), " has revision ", stored.revision,
               " instead of ", write.previous, "; a write was lost, or another client writes");
        }
        ++conflicts_;
        write.stale = false;
        return Send(due);
      }
      revision = stored.revision;
    }
    if (write.stale) Fail("a write with a stale revision succeeded at revision ", revision);
    if (due > timings_.killed) timings_.recovered = std::min(timings_.recovered, Now());
    timings_.Add(timings_.writes, due);
    written_[write.kind].push_back({revision, write.previous, write.object, due});
    if (write.kind != kEvent) revisions_[write.kind][write.object] = revision;
    revision_ = std::max(revision_, revision);
    --busy_[write.kind];
    pending_.erase(found);
  }

  ApiServers& servers_;
  const Objects& objects_;
  Timings& timings_;
  std::array<std::vector<int64_t>, kKinds.size()> revisions_;  // 0 while the object is written.
  std::array<uint64_t, kKinds.size()> busy_{};
  std::array<uint64_t, kKinds.size()> turns_{};
  std::array<Changes, kKinds.size()> written_;
  std::map<uint64_t, Write> pending_;
  pb::TxnRequest txn_;
  int64_t revision_ = 0;
  int64_t event_lease_ = 0;
  uint64_t started_ = 0;
  uint64_t updates_ = 0;
  uint64_t conflicts_ = 0;
};

// The phases "updates" and "nodes".
class UpdateRun {
 public:
  UpdateRun(const KubernetesPlan& plan, ApiServers& servers, const Objects& objects, uint64_t nodes)
      : plan_(plan), servers_(servers), writer_(servers, objects, timings_) {
    if (plan.pods_only) mix_ = {0, 1, 0, 0};
    if (model_) {
      mix_ = {1.0 / 10, 1.0 / 130, 0, 1.0 / 130};
      rate_ = static_cast<double>(nodes) * (1.0 / 10 + 2.0 / 130);
      if (compact_every_ == 0) compact_every_ = Nanoseconds(plan.duration / 3);
      writer_.GrantEventLease();
      servers.Await("a lease", [this] { return writer_.has_event_lease(); });
    }
    for (Kind kind : {kLease, kPod, kNode}) {
      writer_.LearnRevisions(kind, kind == kPod ? nodes * kPodsPerNode : nodes);
    }
    for (size_t server = 0; plan.watch && server < servers.size(); ++server) {
      for (Kind kind : kKinds) {
        watchers_.emplace_back(servers, server, kind, writer_.revision(), timings_);
      }
    }
    servers.Await("the watchers",
                  [this] { return std::ranges::all_of(watchers_, &KindWatcher::created); });
  }

  Json Run() {
    due_ = Now();
    kind_ = kKinds[mix_(random_)];
    round_revision_ = writer_.revision();
    timings_.warm = due_ + Nanoseconds(plan_.warmup);
    next_compaction_ = compact_every_ == 0 ? kNever : timings_.warm;
    LoadUntil([this] { return Now() >= timings_.warm; });
    const Meter meter(plan_.pids);
    const uint64_t before = writer_.finished();
    LoadUntil([this] {
      if (model_ && (compactions_ < 3 || !list_->done())) return false;
      return Now() >= timings_.warm + Nanoseconds(plan_.duration);
    });
    Json out = meter.Read(writer_.finished() - before);
    next_compaction_ = kNever;
    if (plan_.kill_leader && !gave_up_) {
      KillLeader();
      LoadUntil([this] { return Now() >= timings_.recovered + 3 * kSecond; });
      writer_.RepeatWritesBefore(timings_.recovered);
    }
    // Under overload all objects may be busy. The writes that could not start have waited, too.
    for (const uint64_t end = Now(); rate_ > 0 && due_ < end; due_ += Nanoseconds(1 / rate_)) {
      timings_.Add(timings_.writes, due_);
    }
    servers_.Await("the last writes", [this] { return writer_.pending() == 0; });
    out["events_checked"] = CheckWatchers();
    out["rate"] = rate_;
    out["gave_up"] = gave_up_;
    out["latency_ms"] = Milliseconds(timings_.writes);
    out["watch_delay_ms"] = Milliseconds(timings_.events);
    out["conflicts"] = writer_.conflicts();
    out["compactions"] = compactions_;
    out["revision"] = writer_.revision();
    if (list_ && list_->done()) out["list_seconds"] = list_->seconds();
    if (timings_.killed != kNever) out["killed"] = leader_;
    if (timings_.recovered != kNever) {
      out["failover_seconds"] = Seconds(timings_.recovered - timings_.killed);
    }
    out["pauses"] = timings_.Pauses();
    return out;
  }

 private:
  void LoadUntil(const std::function<bool()>& done) {
    while (!gave_up_ && !done()) {
      const uint64_t now = Now();
      if (now >= next_compaction_) Compact();
      RequestProgress(kSecond);
      servers_.Poll(std::min(StartWrites(now), now + kTick));
      gave_up_ = timings_.killed == kNever ? now > writer_.oldest_due() + Nanoseconds(plan_.give_up)
                                           : now > timings_.killed + kPatience / 4;
    }
  }

  // Returns when the next write is due. An open loop has Poisson arrivals.
  uint64_t StartWrites(uint64_t now) {
    if (rate_ == 0) due_ = std::max(due_, now);
    while (rate_ == 0 ? writer_.pending() < plan_.in_flight : due_ <= now) {
      if (!writer_.Start(kind_, due_)) return kNever;
      kind_ = kKinds[mix_(random_)];
      due_ += 1 + (rate_ == 0 ? 0 : Nanoseconds(std::exponential_distribution(rate_)(random_)));
    }
    return rate_ == 0 ? kNever : due_;
  }

  // Each watcher asks once in a period, one after the other.
  void RequestProgress(uint64_t period) {
    if (watchers_.empty() || Now() < next_progress_) return;
    next_progress_ = Now() + period / watchers_.size();
    watchers_[progress_requests_++ % watchers_.size()].RequestProgress();
  }

  // Compacts to the revision of the previous round. It waits while the list or a watcher needs that
  // history, because rounds are seconds apart here, and five minutes in Kubernetes.
  void Compact() {
    if (writer_.revision() == round_revision_) return;
    if (list_ && !list_->done() && list_->revision() < round_revision_) return;
    for (const KindWatcher& watcher : watchers_) {
      if (watcher.revision() < round_revision_) return;
    }
    pb::CompactionRequest request;
    request.set_revision(std::exchange(round_revision_, writer_.revision()));
    next_compaction_ = Now() + compact_every_;
    servers_[compactions_].Call("/etcdserverpb.KV/Compact", request.SerializeAsString(),
                                [this](int status, std::string_view) {
                                  if (status == 0) ++compactions_;
                                  if (status != 0 && ++failed_compactions_ > 10) {
                                    Fail("compactions keep failing with gRPC status ", status);
                                  }
                                });
    if (model_ && !list_) list_.emplace(servers_, AllOf(kPod, 500));
  }

  void KillLeader() {
    for (size_t member = 0; member < servers_.size(); ++member) {
      servers_.Call(member, "/etcdserverpb.Maintenance/Status", {},
                    [this, member](std::string_view response) {
                      pb::StatusResponse status;
                      if (!status.ParseFromString(std::string(response))) return;
                      if (status.leader() == status.header().member_id()) leader_ = member;
                    });
    }
    const uint64_t until = Now() + kPatience / 4;
    LoadUntil([&] { return leader_ != kNever || Now() > until; });
    if (gave_up_) return;
    if (leader_ >= plan_.pids.size()) Fail("cannot find the leader's process; check --pids");
    kill(plan_.pids[leader_], SIGKILL);
    timings_.killed = Now();
  }

  uint64_t CheckWatchers() {
    uint64_t events = 0;
    for (KindWatcher& watcher : watchers_) {
      watcher.RequestProgress();
      servers_.Await("the last events", [&] {
        RequestProgress(kTick);
        return watcher.revision() >= writer_.revision();
      });
    }
    for (const KindWatcher& watcher : watchers_) {
      const std::string error =
          CheckEvents(writer_.SortedChanges(watcher.kind()), watcher.received());
      if (!error.empty()) Fail(watcher.Name(), " ", error);
      events += watcher.received().size();
    }
    return events;
  }

  const KubernetesPlan& plan_;
  ApiServers& servers_;
  const bool model_ = plan_.phase == "nodes";
  double rate_ = plan_.rate;
  uint64_t compact_every_ = Nanoseconds(plan_.compact_every);
  Timings timings_;
  ObjectWriter writer_;
  std::deque<KindWatcher> watchers_;
  std::optional<PagedList> list_;
  std::mt19937_64 random_;
  std::discrete_distribution<size_t> mix_ = {70, 27, 3, 0};  // By kind.
  uint64_t due_ = 0;                                         // Of the next write, like `kind_`.
  Kind kind_ = kLease;
  uint64_t next_progress_ = 0;
  uint64_t progress_requests_ = 0;
  uint64_t next_compaction_ = kNever;
  int64_t round_revision_ = 0;
  uint64_t compactions_ = 0;
  uint64_t failed_compactions_ = 0;
  uint64_t leader_ = kNever;
  bool gave_up_ = false;
};

uint64_t StoredNodes(ApiServers& servers) {
  pb::RangeRequest range = AllOf(kNode, 0);
  range.set_count_only(true);
  std::optional<int64_t> count;
  servers.Call(0, kRangePath, range.SerializeAsString(), [&](std::string_view response) {
    count = FindField(response, pb::RangeResponse::kCountFieldNumber).number;
  });
  servers.Await("the number of nodes", [&] { return count.has_value(); });
  return static_cast<uint64_t>(*count);
}

Json FillStore(const KubernetesPlan& plan, ApiServers& servers, const Objects& objects) {
  constexpr int kPutsPerTxn = 60;
  const Meter meter(plan.pids);
  uint64_t puts = 0;
  uint64_t bytes = 0;
  int in_flight = 0;
  for (uint64_t node = StoredNodes(servers), txns = 0; node < plan.nodes; ++txns) {
    pb::TxnRequest txn;
    const auto add = [&](Kind kind, uint64_t number) {
      pb::PutRequest& put = *txn.add_success()->mutable_request_put();
      put.set_key(ObjectKey(kind, number));
      put.set_value(objects.Value(kind, number, 0));
      bytes += put.value().size();
      ++puts;
    };
    for (; node < plan.nodes && txn.success_size() < kPutsPerTxn; ++node) {
      add(kNode, node);
      add(kLease, node);
      for (uint64_t pod = 0; pod < kPodsPerNode; ++pod) add(kPod, node * kPodsPerNode + pod);
    }
    ++in_flight;
    // Writing through every member keeps a follower from falling behind.
    servers.Call(txns, kTxnPath, txn.SerializeAsString(), [&](std::string_view) { --in_flight; });
    servers.Await("a write", [&] { return in_flight < (node < plan.nodes ? 12 : 1); });
  }
  Json out = meter.Read(puts);
  out["bytes"] = bytes;
  return out;
}

Json ListPods(const KubernetesPlan& plan, ApiServers& servers) {
  const Meter meter(plan.pids);
  PagedList list(servers, AllOf(kPod, 500));
  list.Await();
  Json out = meter.Read(list.count());
  out["bytes"] = list.bytes();
  return out;
}

}  // namespace

void RunKubernetes(const KubernetesPlan& plan) {
  // Reuse the memory of large messages. Page faults would cost more than all other work.
  mallopt(M_MMAP_THRESHOLD, 32 << 20);
  mallopt(M_TRIM_THRESHOLD, 256 << 20);
  ApiServers servers(plan.endpoints, plan.credentials);
  const uint64_t nodes = plan.nodes > 0 ? plan.nodes : StoredNodes(servers);
  Json out;
  if (plan.phase == "list") {
    out = ListPods(plan, servers);
  } else {
    const Objects objects(plan.objects, plan.pod_bytes);
    if (!objects.real()) {
      std::fputs("kvbench: WARNING: the objects are GENERATED; --objects names real ones\n",
                 stderr);
    }
    out = plan.phase == "fill" ? FillStore(plan, servers, objects)
                               : UpdateRun(plan, servers, objects, nodes).Run();
    out["real_objects"] = objects.real();
  }
  out["nodes"] = nodes;
  out["retried_errors"] = servers.errors();
  std::printf("%s\n", out.dump().c_str());
}

}  // namespace kv::bench
