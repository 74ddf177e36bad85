#include "tests/sim/cluster.h"

#include <fmt/format.h>
#include <rocksdb/env.h>
#include <spdlog/details/null_mutex.h>
#include <spdlog/logger.h>
#include <spdlog/sinks/base_sink.h>
#include <spdlog/spdlog.h>

#include <algorithm>
#include <thread>
#include <utility>

#include "base/check.h"
#include "base/status.h"
#include "server/api/services/service_set.h"
#include "server/kv/kv_state_machine.h"
#include "server/member/cluster/identity.h"
#include "server/replica/forward.h"
#include "server/replica/peers/peer_network.h"
#include "storage/disk/disk_error.h"
#include "storage/disk/files.h"
#include "storage/etcd/import.h"
#include "tests/sim/sim_transport.h"
#include "tests/unit/raft/describe.h"

namespace kv::sim {

using kv::Describe;

namespace {

constexpr size_t kTimelineMax = 400;
const std::string kDataDir = "/data";

// Settings of pods, as in the chart.
constexpr char kPodPrefix[] = "kvd";
constexpr absl::Duration kServeOn = absl::Seconds(1);
constexpr absl::Duration kGuardMaxWait = absl::Seconds(120);
constexpr absl::Duration kGracePeriod = absl::Seconds(180);
constexpr absl::Duration kDrain = absl::Seconds(2);

std::string UrlOf(const std::string& name) { return fmt::format("http://{}:2380", name); }

// Whether the process must not be started again: it was removed, or has no record to join with.
bool IsFinal(const std::string& refusal) {
  return refusal.find("was removed") != std::string::npos ||
         refusal.find("was added to the cluster") != std::string::npos ||
         refusal.find("belongs to another disk") != std::string::npos;
}

bool IsSafeToRefuse(const Host& host) {
  return host.rotten || host.retired || host.disk->full() ||
         host.disk->passing_errors().permille > 0 || IsFinal(host.refusal);
}

// Puts the lines that members log into the timeline.
class TimelineSink final : public spdlog::sinks::base_sink<spdlog::details::null_mutex> {
 public:
  explicit TimelineSink(Cluster* cluster) : cluster_(cluster) {}

 private:
  void sink_it_(const spdlog::details::log_msg& message) override {
    const SimLoop* const loop = cluster_->scheduler().current();
    const auto* process = loop == nullptr ? nullptr : static_cast<Process*>(loop->runtime().owner);
    cluster_->Note(process == nullptr ? nullptr : process->host,
                   std::string(message.payload.data(), message.payload.size()));
  }
  void flush_() override {}

  Cluster* const cluster_;
};

// The network of production. The checks see its envelopes, too.
class RealNetwork final : public Network {
 public:
  RealNetwork(Wire* wire, std::unique_ptr<PeerNetwork> network)
      : wire_(wire), network_(std::move(network)) {}

  void Start(const LocalIdentity& self, Handlers handlers) override {
    network_->Start(self, std::move(handlers));
  }
  void SetPeers(std::vector<PeerAddress> peers) override { network_->SetPeers(std::move(peers)); }
  void SetReplacedUrls(std::vector<std::string> urls) override {
    network_->SetReplacedUrls(std::move(urls));
  }
  void Send(std::vector<raft::Envelope> envelopes) override {
    if (wire_->tap) std::erase_if(envelopes, wire_->tap);
    network_->Send(std::move(envelopes));
  }
  void SendSnapshot(raft::Envelope offer, Snapshot snapshot, SnapshotDone done) override {
    network_->SendSnapshot(std::move(offer), std::move(snapshot), std::move(done));
  }
  void Call(const std::string& address, const std::string& method, std::string request,
            absl::Duration deadline, CallDone done) override {
    network_->Call(address, method, std::move(request), deadline, std::move(done));
  }
  void Handle(const std::string& method, Serve serve) override {
    network_->Handle(method, std::move(serve));
  }

 private:
  Wire* const wire_;
  const std::unique_ptr<PeerNetwork> network_;
};

}  // namespace

SessionLimits SessionLimitsOf(const ClusterOptions& options) {
  if (options.sessions_max == 0) return {};
  return {.pool = 0, .share_min = options.sessions_max};
}

Cluster::Cluster(const ClusterOptions& options)
    : options_(options),
      delays_(options.delays),
      scheduler_(options.seed),
      wire_(&scheduler_, options.wire),
      invariants_([this](MemberId id) { return DiskOf(id); }, options.thorough),
      platform_(&scheduler_) {
  if (options.sessions_max != 0) invariants_.sessions().SetCapacity(options.sessions_max);
  spdlog::set_level(spdlog::level::off);
  if (options_.trace) {
    spdlog::set_default_logger(
        std::make_shared<spdlog::logger>("timeline", std::make_shared<TimelineSink>(this)));
  }
  scheduler_.SetObserver([this](SimLoop& loop) { After(loop); });
  scheduler_.SetExitObserver([this](SimLoop& loop, std::string_view reason) {
    const Process& process = *static_cast<Process*>(loop.runtime().owner);
    if (!process.host->disk->full() && !process.host->disk->passing_errors().writes) {
      FailRun(fmt::format("{} exited although its disk has space: {}", process.host->name, reason));
    }
    Exit(process, reason);
  });
  // Only a full disk and failing writes may end the process from the state machine. The hook is
  // global, so only one Cluster may exist at a time.
  TheDiskErrorHook() = [](const absl::Status& error) {
    if (absl::IsResourceExhausted(error) || absl::IsUnavailable(error))
      throw ProcessExit{Describe(error)};
  };
  wire_.tap = [this](const raft::Envelope& envelope) {
    invariants_.Sent(envelope);
    if (options_.trace_wire) Note(HostOf(envelope.from), "sends " + raft::Describe(envelope));
    return false;
  };
  if (options_.pods) return;
  for (int number = 1; number <= options_.voters; ++number) {
    Host& host = hosts_.emplace_back();
    host.number = number;
    host.name = fmt::format("m{}", number);
    host.url = UrlOf(host.name);
    host.initial_member = true;
    host.disk = std::make_unique<SimDisk>(&scheduler_, options_.real_rocksdb);
    host.disk->FlushByItself(options_.flush_by_itself_one_in);
  }
}

Cluster::~Cluster() {
  TheDiskErrorHook() = nullptr;
  if (options_.trace) spdlog::set_level(spdlog::level::off);
  for (Host& host : hosts_) {
    if (host.up()) End(host);
  }
}

// Turns what a node asks of its process into events of the simulation.
class Cluster::Hooks final : public ProcessHooks {
 public:
  Hooks(Cluster& owner, const Process& process) : cluster_(owner), process_(process) {}

  void Log(LineLevel, std::string_view line) override {
    if (cluster_.tracing()) cluster_.Note(process_.host, std::string(line));
  }
  void Fatal(std::string_view message) override {
    // RocksDB's own threads may notice the power loss at any time. The process is ending anyway.
    if (std::this_thread::get_id() == thread_) cluster_.Exit(process_, message);
  }
  void Restart(std::string_view message) override {
    if (cluster_.tracing()) cluster_.Note(process_.host, fmt::format("restarts: {}", message));
    cluster_.AfterIfAlive(*process_.host, 0, [owner = &cluster_](Host& same) {
      owner->Crash(same);
      owner->Start(same);
    });
  }

 private:
  Cluster& cluster_;
  const Process& process_;
  const std::thread::id thread_ = std::this_thread::get_id();
};

NodeConfig Cluster::ConfigOf(const Host& host, Process* process) {
  NodeConfig config;
  config.member.name = host.name;
  config.storage.data_dir = kDataDir;
  if (options_.pods) {
    config.member.discovery.emplace();
    config.member.discovery->pod_prefix = kPodPrefix;
    config.member.discovery->pod_urls = [](const std::string& name) {
      return std::vector{UrlOf(name)};
    };
    config.member.discovery->max_initial_members = options_.max_initial_members;
    config.membership.reconciler.pod_prefix = kPodPrefix;
    config.membership.reconciler.standby_learners = options_.standbys;
    if (options_.standbys) config.membership.reconciler.max_voters = 3;
    config.member.desired = platform_.desired();
    config.member.names = platform_.names();
    if (options_.marker) config.member.marker = platform_.marker();
  }
  for (const Host& listed : hosts_) {
    if (options_.pods) continue;
    const bool known = host.initial_member ? listed.initial_member : host.joins && !listed.retired;
    if (known || &listed == &host) {
      config.member.initial_cluster.push_back({.name = listed.name, .peer_urls = {listed.url}});
      process->listed.push_back(listed.number);
    }
  }
  std::ranges::sort(config.member.initial_cluster, {}, &cluster::ListedMember::name);
  if (options_.join) {
    config.member.discovery.emplace();
    config.member.discovery->join_list = std::exchange(config.member.initial_cluster, {});
    config.member.discovery->max_initial_members = options_.max_initial_members;
  }
  config.bootstrap.cluster_exists = host.joins;
  config.bootstrap.token = "sim";
  config.member.peer_urls = {host.url};
  config.member.client_urls = {"http://" + host.name + ":2379"};
  config.member.version = "sim";
  config.replica.tick = options_.tick;
  config.replica.raft = options_.raft;
  // Each member's wall clock is seven minutes off from the next, which is more than a token's TTL.
  config.member.now = [this, error = absl::Minutes(7) * host.number] {
    return absl::FromUnixSeconds(1'800'000'000) + absl::Nanoseconds(scheduler_.now()) + error;
  };
  config.member.max_cluster_version =
      host.max_cluster_version != 0 ? host.max_cluster_version : options_.max_cluster_version;
  if (host.election_ticks != 0) config.replica.raft.election_ticks = host.election_ticks;
  const auto at = static_cast<size_t>(host.number - 1);
  if (at < options_.leader_priorities.size())
    config.replica.leader_priority = options_.leader_priorities[at];
  config.repair.state_check_interval = absl::Nanoseconds(options_.state_check_interval);
  // The steps of a scrub depend on the files, and so on the threads of RocksDB.
  if (options_.real_rocksdb) config.repair.scrub_interval = absl::ZeroDuration();
  config.membership.acknowledged_interval = absl::Nanoseconds(options_.acknowledged_interval);
  config.replica.inflight_bytes_max = options_.inflight_bytes_max;
  config.replica.flush_log_bytes = options_.flush_log_bytes;
  config.storage.record_cache_bytes = size_t{64} << 10;
  config.storage.memtable_bytes = size_t{1} << 20;
  config.storage.block_cache_bytes = size_t{1} << 20;
  config.storage.session_limits = SessionLimitsOf(options_);
  config.storage.open_database = host.disk->opener();
  if (configure) configure(host, config);
  process->priority = config.replica.leader_priority;
  return config;
}

void Cluster::Connect(const Host& host, Process& process) {
  const std::string member_dir = kDataDir + "/member";
  if (options_.real_links) {
    auto transport = std::make_unique<SimTransport>(&wire_, host.url);
    process.unplug = [plugged = transport.get()] { plugged->Close(); };
    PeerNetworkOptions options;
    options.listen_urls = {host.url};
    options.data_dir = member_dir;
    options.env = host.disk->env();
    options.outbox_bytes_max = options_.outbox_bytes_max;
    options.send_failed = [this](MemberId) { ++dropped_envelopes_; };
    if (options_.wire.bytes_per_second > 0) options.send_buffer_bytes = 4 << 10;
    auto network = std::make_unique<PeerNetwork>(process.runtime.get(), std::move(transport),
                                                 std::move(options));
    KV_CHECK(network->Listen().ok(), "a simulated port is always free");
    process.network = std::make_unique<RealNetwork>(&wire_, std::move(network));
  } else {
    auto network =
        std::make_unique<SimNetwork>(&wire_, host.url, host.disk->env(), member_dir + "/incoming");
    process.unplug = [plugged = network.get()] { plugged->Close(); };
    process.network = std::move(network);
  }
}

void Cluster::Start(Host& host) {
  KV_CHECK(!host.up(), "this host already runs a process");
  if (tracing()) Note(&host, "starts");
  host.disk->Forget();
  host.refusal.clear();
  host.process = std::make_unique<Process>();
  Process* const process = host.process.get();
  process->number = ++processes_;
  process->host = &host;
  process->runtime = std::make_unique<SimRuntime>(&scheduler_, scheduler_.Draw(), delays_);
  process->runtime->owner = process;
  Connect(host, *process);
  process->hooks = std::make_unique<Hooks>(*this, *process);
  process->node = std::make_unique<Node>(*process->runtime, *process->network, host.disk->env(),
                                         *process->hooks, ConfigOf(host, process));
  process->node->Start([this, process, number = host.number](absl::Status status) {
    Host& started = this->host(number);
    process->started = status;
    if (status.ok()) {
      started.id = process->node->identity().member_id;
      const uint64_t cluster_id = process->node->identity().cluster_id;
      if (cluster_id_ != 0 && cluster_id != cluster_id_) {
        if (options_.recoveries) return Serve(started);
        FailRun(fmt::format("two clusters serve: {:x} and {:x}", cluster_id_, cluster_id));
      }
      const KvStateMachine& machine = process->node->machine();
      // A placeholder knows no members.
      if (machine.store().IsTrusted() && !std::exchange(bootstrapped_, true))
        invariants_.Bootstrapped(machine.applied(), machine.members());
      cluster_id_ = cluster_id;
      return Serve(started);
    }
    started.refusal = Describe(status);
    if (tracing()) Note(&started, "failed to start: " + started.refusal);
    if (!IsSafeToRefuse(started)) {
      FailRun(fmt::format("{} refused to start although its disk is intact: {}", started.name,
                          started.refusal));
    }
    if (IsFinal(started.refusal)) started.retired = true;
    CrashInNextEvent(*process);
  });
}

void Cluster::Exit(const Process& process, std::string_view reason) {
  Host& host = *process.host;
  host.refusal = reason;
  if (host.refusal.find("must rejoin the cluster") != std::string::npos && !host.rotten) {
    FailRun(fmt::format("{} ended although its disk is intact: {}", host.name, host.refusal));
  }
  if (tracing()) Note(&host, fmt::format("ends: {}", reason));
  CrashInNextEvent(process);
}

// The crash must wait, because it destroys the process, whose code may still be on the stack.
void Cluster::CrashInNextEvent(const Process& process) {
  scheduler_.After(0, [this, number = process.host->number, life = process.number] {
    Host& dying = host(number);
    if (dying.up() && dying.process->number == life) Crash(dying);
  });
}

// The disk already rejects this process, so destroying it changes nothing on the disk.
void Cluster::End(Host& host) {
  host.process->unplug();
  const std::unique_ptr<Process> ending = std::move(host.process);
  ending->terminating.reset();
  if (ending->port) ending->port->Stop();
  ending->node.reset();
  ending->port.reset();  // The node has called back into the services while it ended.
}

void Cluster::Crash(Host& host) {
  if (tracing()) Note(&host, "crashes");
  host.disk->KillProcess();
  End(host);
}

void Cluster::PutBack(Host& host, std::unique_ptr<SimDisk> disk) {
  KV_CHECK(!host.up(), "cannot replace the disk of a running process");
  if (tracing()) Note(&host, "gets an old copy of its disk");
  host.rotten = true;
  // Events that its last process left in the queue may still point to the old disk.
  replaced_disks_.push_back(std::exchange(host.disk, std::move(disk)));
}

void Cluster::ReplaceDisk(Host& host) {
  KV_CHECK(!host.up(), "cannot replace the disk of a running process");
  if (tracing()) Note(&host, "gets a blank disk");
  replaced_disks_.push_back(
      std::exchange(host.disk, std::make_unique<SimDisk>(&scheduler_, options_.real_rocksdb)));
  host.id = 0;
}

std::string Cluster::TakeBackup(Host& host) {
  auto copied = host.backend().Copy("/backup");
  KV_CHECK(copied.ok(), Describe(copied.status()));
  SnapshotFileHeader header{.cluster_id = cluster_id_,
                            .cluster_version = copied->cluster_version,
                            .revision = copied->head.revision,
                            .compacted = copied->head.compacted,
                            .keys = copied->head.keys,
                            .manifest = copied->snapshot.manifest};
  SnapshotFileSource source(host.disk->env(), std::move(copied->snapshot), std::move(header));
  std::string bytes;
  while (true) {
    const absl::StatusOr<SnapshotFileSource::Piece> piece = source.Next();
    KV_CHECK(piece.ok(), Describe(piece.status()));
    if (piece->bytes.empty()) return bytes;
    bytes += piece->bytes;
  }
}

void Cluster::Restore(Host& host, std::string_view backup, uint64_t bump) {
  ReplaceDisk(host);
  if (tracing()) Note(&host, "restores a backup");
  SimDisk* const disk = host.disk.get();
  KV_CHECK(WriteFileAtomically(disk->env(), "/backup", backup).ok());
  const absl::StatusOr<SnapshotInfo> restored =
      PrepareRestore(disk->env(), OpenSnapshotFile(disk->env(), "/backup"), kDataDir,
                     {.bump = bump, .mark_compacted = bump > 0});
  KV_CHECK(restored.ok(), Describe(restored.status()));
  if (cluster_id_ == 0) invariants_.BeginsAt(cluster::kRestoredPosition);
}

void Cluster::LosePower(Host& host) {
  if (tracing()) Note(&host, "loses power");
  host.disk->CutPower();
  if (host.up()) End(host);
}

void Cluster::AfterIfAlive(Host& host, Time delay, std::function<void(Host&)> task) {
  scheduler_.After(delay, [&host, life = host.process->number, task = std::move(task)] {
    if (host.up() && host.process->number == life) task(host);
  });
}

void Cluster::Starve(Host& host, Time waits, Time runs) {
  host.process->starved = true;
  host.process->runtime->Pause();
  AfterIfAlive(host, waits, [](Host& same) { same.process->runtime->Continue(); });
  AfterIfAlive(host, waits + runs, [this, waits, runs](Host& same) {
    if (same.process->starved) Starve(same, waits, runs);
  });
}

void Cluster::Stop(Host& host, absl::Duration drain) {
  if (std::exchange(host.process->stopping, true)) return Crash(host);
  if (tracing()) Note(&host, "is asked to stop");
  if (host.serving()) host.port().services().BeginStop();
  host.process->node->Stop(drain, [this, number = host.number, life = host.process->number] {
    scheduler_.After(0, [this, number, life] {
      Host& stopped = this->host(number);
      if (stopped.up() && stopped.process->number == life) Crash(stopped);
    });
  });
}

void Cluster::Terminate(Host& host, std::function<void(std::string_view line)> said) {
  Process* const process = host.process.get();
  if (process->terminating) return;
  if (tracing()) Note(&host, "gets SIGTERM");
  cluster::ShutdownOptions options{.ordinal = cluster::PodOrdinal(kPodPrefix, host.name),
                                   .delay = kServeOn,
                                   .guard_max_wait = kGuardMaxWait,
                                   .grace_period = kGracePeriod,
                                   .leaderless_max = absl::Nanoseconds(10 * election_timeout())};
  cluster::ShutdownDriver::Parts parts;
  parts.runtime = process->runtime.get();
  parts.desired = platform_.desired();
  const auto drained = std::make_shared<bool>(false);
  parts.facts = [process, drained] {
    cluster::ShutdownPolicy::Facts facts;
    facts.drained = *drained;
    facts.member = process->serving() && process->host->refusal.empty();
    if (facts.member) facts.leaderless = process->node->replica().leaderless();
    return facts;
  };
  parts.request_restart_lock = [process](cluster::StopReason reason, Membership::Answered done) {
    process->node->RequestRestartLock(reason, std::move(done));
  };
  parts.log = [this, number = host.number, said = std::move(said)](std::string_view line) {
    if (tracing()) Note(&this->host(number), std::string(line));
    said(line);
  };
  parts.stop_being_ready = [] {};
  // Simulated clients stay, so their requests also race with the removal.
  parts.drain_clients = [drained] { *drained = true; };
  parts.shut_down = [this, number = host.number, life = process->number] {
    scheduler_.After(0, [this, number, life] {
      Host& ending = this->host(number);
      if (ending.up() && ending.process->number == life) Stop(ending, kDrain);
    });
  };
  process->terminating = std::make_unique<cluster::ShutdownDriver>(std::move(parts), options);
  process->terminating->Start();
}

void Cluster::Found(Time limit) {
  if (options_.pods) return;  // Pods found their cluster themselves.
  for (Host& host : hosts_) Start(host);
  Await(
      "the founding of a cluster",
      [this] {
        for (Host& host : hosts_) {
          if (!host.up()) Start(host);
          if (!host.serving()) return false;
        }
        return Leader() != nullptr;
      },
      limit);
}

void Cluster::Serve(Host& host) {
  api::Options options;
  options.election_timeout = absl::Nanoseconds(election_timeout());
  options.learners_max = kLearnersMax;
  options.watch_progress_interval = absl::Nanoseconds(options_.watch_progress_interval);
  options.certificates_name_users = true;
  options.auth.bcrypt_cost = 4;  // The least.
  options.measure_disk = [&host]() -> std::optional<DiskSpace> {
    if (host.disk_bytes == 0 || !host.serving()) return DiskSpace{.free = uint64_t{1} << 40};
    const uint64_t used = host.store().mvcc()->SizeOnDisk();
    return DiskSpace{.used = used, .free = host.disk_bytes - std::min(host.disk_bytes, used)};
  };
  Process& process = *host.process;
  PortOptions port = options_.port;
  if (options_.read_file) {
    options.auth.users_file = "users";
    port.network = process.network.get();
    port.read_file = std::bind_front(options_.read_file, host.number);
  }
  process.port = std::make_unique<MemberPort>(process.runtime.get(), process.node.get(), options,
                                              options_.watch, port);
}

void Cluster::SetQuota(Host& host, int64_t bytes) {
  if (bytes > 0) invariants_.MayRunOutOfSpace(host.id);
  api::SpaceGuard& space = host.port().services().space();
  space.SetQuota(bytes);
  space.Measure();
}

void Cluster::SetDiskSize(Host& host, uint64_t bytes) {
  host.disk_bytes = bytes;
  host.port().services().space().Measure();
}

Host* Cluster::HostOf(MemberId id) {
  for (Host& host : hosts_) {
    if (host.id == id) return &host;
  }
  return nullptr;
}

Host* Cluster::DrawServing() {
  Host& host = hosts_[scheduler_.Below(hosts_.size())];
  return host.serving() ? &host : nullptr;
}

const SimDisk* Cluster::DiskOf(MemberId id) {
  Host* host = HostOf(id);
  const bool unknown = options_.real_rocksdb || host == nullptr || host->retired || host->rotten;
  return unknown ? nullptr : host->disk.get();
}

Host* Cluster::Leader() {
  Host* leader = nullptr;
  for (Host& host : hosts_) {
    if (!host.serving()) continue;
    const raft::CoreStatus& core = host.core().status();
    if (core.role != raft::Role::kLeader || !core.established) continue;
    if (leader == nullptr || leader->core().term() < core.term) leader = &host;
  }
  return leader;
}

Time Cluster::election_timeout() const {
  return absl::ToInt64Nanoseconds(options_.tick) * options_.raft.election_ticks;
}

Host& Cluster::AwaitLeader(Time limit) {
  Await("a leader", [this] { return Leader() != nullptr; }, limit);
  return *Leader();
}

void Cluster::Await(std::string_view what, const std::function<bool()>& happened, Time limit) {
  if (!scheduler_.RunUntil(happened, limit)) FailWait(what, limit);
}

void Cluster::AwaitCaughtUp(std::string_view what, const std::function<bool()>& happened,
                            Time limit) {
  const auto applied = [this] {
    uint64_t sum = 0;
    for (Host& host : hosts_) {
      if (host.serving()) sum += host.machine().applied().index;
    }
    return sum;
  };
  // Nothing is applied while the follower that a majority needs is still fetching the log.
  const auto missing = [this] {
    Index longest = 0;
    for (Host& host : hosts_) {
      if (host.serving()) longest = std::max(longest, host.core().log().last_index());
    }
    uint64_t sum = 0;
    for (Host& host : hosts_) {
      if (host.serving()) sum += longest - host.core().log().last_index();
    }
    return sum;
  };
  uint64_t was_applied = applied();
  uint64_t was_missing = missing();
  while (!scheduler_.RunUntil(happened, limit)) {
    if (applied() <= was_applied && missing() >= was_missing) FailWait(what, limit);
    was_applied = std::max(was_applied, applied());  // A member that restarts is no progress.
    was_missing = missing();
  }
}

void Cluster::FailWait(std::string_view what, Time limit) {
  std::string text = fmt::format("timeout: waited {} ms for {}", limit / kMillisecond, what);
  for (const Host& host : hosts_) {
    text +=
        fmt::format("; {} {}", host.name,
                    host.serving() ? fmt::format("applied={} {}", host.machine().applied().index,
                                                 raft::Describe(host.core().status()))
                                   : (host.up() ? "is starting" : "is down"));
    if (!host.serving()) continue;
    for (const raft::FollowerStatus& follower : host.core().Followers()) {
      text += fmt::format(" [{}]", raft::Describe(follower));
    }
  }
  FailRun(text);
}

Host& Cluster::AddHost(Host* at) {
  Host& host = hosts_.emplace_back();
  host.number = static_cast<int>(hosts_.size());
  host.name = fmt::format("m{}", host.number);
  host.url = at == nullptr ? UrlOf(host.name) : at->url;
  host.disk = std::make_unique<SimDisk>(&scheduler_, options_.real_rocksdb);
  host.disk->FlushByItself(options_.flush_by_itself_one_in);
  host.id = scheduler_.Draw() | 1;
  host.uuid = cluster::MakeNodeUuid(host.id, host.id);
  return host;
}

Host& Cluster::AddJoiner() {
  Host& host = AddHost();
  host.id = 0;
  host.uuid.clear();
  host.joins = true;
  host.retired = true;
  return host;
}

raft::MemberTarget Cluster::TargetFor(const Host& host, raft::TargetRole role) const {
  raft::MemberTarget target{.id = host.id, .role = role, .record = {}};
  if (role != raft::TargetRole::kRemoved) {
    target.record = Encode(MemberRecord{.name = host.name,
                                        .peer_urls = {host.url},
                                        .client_urls = {"http://" + host.name + ":2379"},
                                        .node_uuid = host.uuid,
                                        .standby = options_.standbys});
  }
  return target;
}

void Cluster::MakeMember(Host& host) {
  const auto must = [](const absl::Status& status) { KV_CHECK(status.ok(), Describe(status)); };
  rocksdb::Env* env = host.disk->env();
  raft::Members members;
  for (Host& other : hosts_) {
    if (other.serving() && other.machine().members().voters.size() > members.voters.size()) {
      members = other.machine().members();
    }
  }
  members.outgoing.clear();
  members.learners_next.clear();
  std::erase(members.voters, host.id);
  if (!members.IsLearner(host.id)) {
    members.learners.insert(
        std::lower_bound(members.learners.begin(), members.learners.end(), host.id), host.id);
  }
  members.records[host.id] = *TargetFor(host, raft::TargetRole::kLearner).record;
  std::erase_if(members.records,
                [&members](const auto& record) { return !members.IsMember(record.first); });

  must(CreateDirectory(env, kDataDir));
  must(CreateDirectory(env, kDataDir + "/member"));
  const std::string log_path = kDataDir + "/member/log";
  DatabaseOptions database;
  database.write_ahead_log = true;
  auto opened = host.disk->opener()(log_path, database);
  must(opened.status());
  {
    LogStore log(*std::move(opened));
    const auto contents = log.Load();
    must(contents.status());
    must(LogWatermark::Open(env, log_path + "/FLOOR",
                            {.cluster_id = cluster_id_, .member_id = host.id}, *contents)
             .status());
    LogUpdate begin;
    begin.hard_state = HardState{.term = cluster::kBootstrapPosition.term, .vote = 0};
    begin.reset = cluster::kBootstrapPosition;
    must(log.Commit({&begin, 1}));
  }
  KvStateMachineOptions machine;
  machine.env = env;
  machine.data_dir = kDataDir + "/member";
  machine.open_database = host.disk->opener();
  must(KvStateMachine::Create(machine, cluster::kBootstrapPosition, members));
  must(cluster::WriteIdentity(env, kDataDir + "/identity",
                              {.state = cluster::State::kMember,
                               .node_uuid = host.uuid,
                               .boot_epoch = 0,
                               .cluster_id = cluster_id_,
                               .member_id = host.id,
                               .name = host.name,
                               .initialized = true,
                               .record = std::nullopt,
                               .next_uuid = {}}));
}

void Cluster::CalmLoops() {
  for (size_t kind = 0; kind < kLoopKinds; ++kind) {
    delays_[kind].tail_permille = 0;
    delays_[kind].spread = std::min(delays_[kind].spread, kMillisecond);
    for (Host& host : hosts_) {
      if (host.up()) host.process->runtime->delay(static_cast<LoopKind>(kind)) = delays_[kind];
    }
  }
}

void Cluster::Isolate(const Host& host) {
  for (const Host& other : hosts_) {
    if (&other != &host) CutBetween(host, other);
  }
}

void Cluster::CutBetween(const Host& a, const Host& b) {
  wire_.Cut(a.url, b.url);
  wire_.Cut(b.url, a.url);
}

bool Cluster::SurvivesWithout(const std::vector<const Host*>& lost) {
  const auto whole = [&](MemberId id) {
    const Host* host = HostOf(id);
    return host != nullptr && !host->rotten && !host->retired &&
           std::find(lost.begin(), lost.end(), host) == lost.end();
  };
  if (!raft::IsQuorum(invariants_.committed_members(), whole)) return false;
  for (Host& host : hosts_) {
    if (host.rotten || host.retired) continue;
    if (host.serving() && !raft::IsQuorum(host.core().members(), whole)) return false;
    for (const std::string& bytes : host.disk->DurableConfigurations()) {
      const std::optional<raft::Members> members = raft::DecodeMembers(bytes);
      if (members && !raft::IsQuorum(*members, whole)) return false;
    }
  }
  return true;
}

InvariantChecker& Cluster::InvariantsOf(Node& node) {
  const uint64_t cluster_id = node.replica().cluster_id();
  if (cluster_id == cluster_id_) return invariants_;
  const auto [at, is_new] = later_invariants_.try_emplace(
      cluster_id, [this](MemberId id) { return DiskOf(id); }, options_.thorough);
  if (is_new) {
    at->second.BeginsAt(cluster::kRestoredPosition);
    at->second.Bootstrapped(node.machine().applied(), node.machine().members());
  }
  return at->second;
}

void Cluster::After(SimLoop& loop) {
  auto* const process = static_cast<Process*>(loop.runtime().owner);
  if (options_.pods && loop.kind() == LoopKind::kNode) Recognize(*process);
  if (loop.kind() == LoopKind::kNode && !process->host->rotten && !process->host->corrupt &&
      process->host->process.get() == process) {
    const std::string corruption = process->node->membership_status().disk.damage();
    if (!corruption.empty() && corruption.find("Input/output error") == corruption.npos) {
      FailRun(
          fmt::format("{} reports damage on an intact disk: {}", process->host->name, corruption));
    }
  }
  if (!process->serving() || process->host->process.get() != process) return;
  process->port->CheckBudget();
  if (loop.kind() == LoopKind::kRaft) {
    // A member that ends answers all of its requests at once.
    const bool ends = process->stopping || !process->host->refusal.empty();
    if (const uint64_t work = scheduler_.work(); work > kRaftWorkMax && !ends) {
      FailRun(
          fmt::format("a task of the raft loop of {} {}", process->host->name,
                      work >= kDiskWork ? "used the disk" : fmt::format("caused {} events", work)));
    }
    const raft::Core& core = process->node->replica().core();
    const raft::Role before = process->life.led ? raft::Role::kLeader : raft::Role::kFollower;
    InvariantsOf(*process->node).AfterRaft(process->life, core, scheduler_.now());
    if (options_.pods && process->host->rotten && process->life.led) {
      FailRun(fmt::format("{} became leader with an old copy of its disk", process->host->name));
    }
    if (tracing() && process->life.led && before != raft::Role::kLeader) {
      Note(process->host, fmt::format("becomes leader in term {}", core.term()));
    }
  } else if (loop.kind() == LoopKind::kApply && process->node->store().IsTrusted()) {
    CheckOldReleaseCanStart(*process->host);
    InvariantsOf(*process->node)
        .AfterApply(process->life, process->host->id, process->node->machine(), scheduler_.now());
    if (process->host->dies_installing) DieIfInstalling(*process);
  }
}

// The disk of a pod can become a member, and later another member, while its process runs.
void Cluster::Recognize(Process& process) {
  if (process.host->process.get() != &process) return;
  const cluster::Identity& identity = process.node->identity();
  const bool member = identity.state == cluster::State::kMember;
  process.host->id = member && identity.initialized ? identity.member_id : 0;
  if (!member) process.host->rotten = false;  // The cluster does not count on this disk any more.
}

// Until the machine version rises, a member may go back to a release that refuses a state that is
// ahead of its log.
void Cluster::CheckOldReleaseCanStart(const Host& host) {
  if (host.machine().cluster_version() >= kApplyAheadVersion || DiskOf(host.id) == nullptr) return;
  const Index applied = host.machine().applied().index;
  const bool from_snapshot =
      host.corrupt || applied > host.core().commit() || applied <= host.core().log().base().index;
  if (from_snapshot) return;
  const std::optional<SimDisk::Held> held = host.disk->DurableEntry(applied);
  if (held && !held->term && held->base.index < applied) {
    FailRun(fmt::format("{} applied entry {} ahead of its disk at machine version 1", host.name,
                        applied));
  }
}

// Only while it adopts a snapshot is the state ahead of the core's commit index.
void Cluster::DieIfInstalling(const Process& process) {
  if (process.life.applied <= process.node->replica().core().commit()) return;
  process.host->dies_installing = false;
  scheduler_.After(0, [this, number = process.host->number, life = process.number] {
    Host& dying = this->host(number);
    if (dying.up() && dying.process->number == life) Crash(dying);
  });
}

void Cluster::Note(const Host* host, std::string text) {
  std::string line = fmt::format("{:>10}.{:03} ", scheduler_.now() / kMillisecond,
                                 scheduler_.now() / kMicrosecond % 1000);
  for (const Host& each : hosts_) {
    char mark = '.';
    if (each.retired) {
      mark = 'x';
    } else if (each.up() && !each.serving()) {
      mark = 's';
    } else if (each.up() && each.process->runtime->paused()) {
      mark = 'p';
    } else if (each.up()) {
      const raft::Role role = each.core().status().role;
      mark = role == raft::Role::kLeader ? 'L' : role == raft::Role::kFollower ? 'f' : 'c';
    }
    line += &each == host ? fmt::format("[{}]", mark) : fmt::format(" {} ", mark);
  }
  if (host != nullptr) text = host->name + " " + text;
  timeline_.push_back(line + "  " + text);
  if (timeline_.size() > kTimelineMax * (options_.trace_wire ? 100 : 1)) timeline_.pop_front();
}

std::string Cluster::Timeline() const {
  std::string text =
      "       ms        one column per host: L leader, f follower, c candidate, s starting, "
      "p paused, . down, x retired\n";
  for (const std::string& line : timeline_) text += line + "\n";
  return text;
}

}  // namespace kv::sim
