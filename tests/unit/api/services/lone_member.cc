#include "tests/unit/api/services/lone_member.h"

#include <fmt/format.h>
#include <grpcpp/create_channel.h>
#include <grpcpp/security/credentials.h>
#include <rocksdb/env.h>

#include <atomic>
#include <future>
#include <stdexcept>

#include "base/status.h"
#include "server/member/node.h"
#include "server/ops/monitor/monitor.h"
#include "server/replica/forward.h"
#include "server/replica/stored_state.h"
#include "storage/db/database.h"
#include "tests/unit/replica/no_network.h"

namespace kv::api {
namespace {

constexpr Position kBootstrapped{.index = 1, .term = 1};
constexpr MemberId kAbsent = 7;

void Must(const absl::Status& status) {
  if (!status.ok()) throw std::runtime_error(Describe(status));
}
template <typename T>
T Must(absl::StatusOr<T> value) {
  Must(value.status());
  return *std::move(value);
}

raft::Members MembersOf(Cluster cluster) {
  raft::Members members;
  members.voters = {LoneMember::kId};
  if (cluster == Cluster::kWithAbsentVoter) members.voters = {kAbsent, LoneMember::kId};
  if (cluster == Cluster::kAsLearner || cluster == Cluster::kAsJoiningVoter) {
    members.voters = {kAbsent};
    members.learners = {LoneMember::kId};
  }
  members.records[LoneMember::kId] =
      Encode(MemberRecord{.name = "lone",
                          .peer_urls = {"http://127.0.0.1:1"},
                          .client_urls = {"http://127.0.0.1:2"},
                          .node_uuid = std::string(32, 'a'),
                          .joins_as_voter = cluster == Cluster::kAsJoiningVoter});
  return members;
}

std::unique_ptr<LogStore> OpenLog(const std::string& path) {
  DatabaseOptions options;
  options.write_ahead_log = true;
  options.create_if_missing = true;
  return std::make_unique<LogStore>(
      Must(OpenRocksDatabase(rocksdb::Env::Default(), path, options)));
}

std::unique_ptr<LogWatermark> OpenWatermark(const std::string& log_path,
                                            const LogStore::Contents& contents) {
  return Must(LogWatermark::Open(
      rocksdb::Env::Default(), log_path + "/FLOOR",
      {.cluster_id = LoneMember::kClusterId, .member_id = LoneMember::kId}, contents));
}

// Creates the same files as the founding of a cluster.
void LayLog(const std::string& path) {
  const auto log = OpenLog(path);
  OpenWatermark(path, Must(log->Load()));
  LogUpdate begin;
  begin.hard_state = HardState{.term = kBootstrapped.term, .vote = 0};
  begin.reset = kBootstrapped;
  Must(log->Commit({&begin, 1}));
}

}  // namespace

LoneMember::LoneMember(Options options, Cluster cluster)
    : options_(std::move(options)),
      network_(std::make_unique<test::NoNetwork>()),
      work_(runtime_.NewWorkQueue("work", 2)) {
  rocksdb::Env* env = rocksdb::Env::Default();
  KvStateMachineOptions machine;
  machine.env = env;
  machine.data_dir = directory_.path();
  machine.work = [this](absl::AnyInvocable<void()&&> task) { work_->Post(std::move(task)); };
  machine.on_background_error = [](const absl::Status& status) { Must(status); };
  machine.on_leases = [this](std::vector<LeaseChange> changes) {
    if (leases_) leases_->OnLeases(std::move(changes));
  };

  Must(KvStateMachine::Create(machine, kBootstrapped, MembersOf(cluster)));
  const std::string log_path = directory_.path("log");
  LayLog(log_path);
  auto log = OpenLog(log_path);
  LogStore::Contents contents = Must(log->Load());
  auto watermark = OpenWatermark(log_path, contents);
  machine_ = Must(KvStateMachine::Open(std::move(machine)));
  raft::StoredState found =
      Must(LoadStoredState(kId, std::move(contents), *log, *watermark, *machine_));

  Replica::Parts parts;
  parts.runtime = &runtime_;
  parts.network = network_.get();
  parts.machine = machine_.get();
  parts.env = env;
  parts.log_store = std::move(log);
  parts.watermark = std::move(watermark);
  parts.fatal = [](const absl::Status& error) { throw std::runtime_error(error.ToString()); };
  parts.metrics = metrics_.ForReplica();
  parts.on_leader_change = [this](MemberId) { leases_->OnLeadership(); };
  ReplicaOptions replica;
  replica.tick = absl::Milliseconds(20);
  replica.data_dir = directory_.path();
  replica.bootstrap_record_version = kMaxClusterVersion;
  replica.raise_cluster_version = [this](uint32_t version) -> std::optional<std::string> {
    if (machine_->cluster_version() >= version) return std::nullopt;
    return RaiseClusterVersion(version);
  };
  replica_ = std::make_unique<Replica>(LocalIdentity{.cluster_id = kClusterId,
                                                     .member_id = kId,
                                                     .name = "lone",
                                                     .node_uuid = std::string(32, 'a'),
                                                     .boot_epoch = 1,
                                                     .max_cluster_version = kMaxClusterVersion},
                                       replica, std::move(parts), std::move(found));
  leases_ = std::make_unique<LeaseManager>(runtime_, store(), *replica_, options_.election_timeout,
                                           metrics_.ForLeases());
  replica_->Start();
  if (cluster == Cluster::kAlone) {
    std::promise<ReplicaError> leads;
    replica_->Read(absl::Seconds(30), [&](ReadResult result) { leads.set_value(result.error); });
    if (leads.get_future().get() != ReplicaError::kNone) throw std::runtime_error("no leader");
  }

  StartServices();
  Connect();
}

void LoneMember::StartServices() {
  if (options_.http.listen_urls.empty()) options_.http.listen_urls = {"http://127.0.0.1:0"};
  auto activity = std::make_unique<Activity>(runtime_.Uptime());
  monitor_ = std::make_unique<Monitor>(Monitor::Parts{.runtime = &runtime_,
                                                      .replica = replica_.get(),
                                                      .store = &machine_->store(),
                                                      .metrics = &metrics_,
                                                      .activity = activity.get(),
                                                      .now = auth::CoarseNow,
                                                      .slow_tolerance = options_.slow_tolerance});
  activity_ = std::move(activity);
  services_ = std::make_unique<Services>(options_, Services::Parts{.runtime = &runtime_,
                                                                   .replica = replica_.get(),
                                                                   .store = &store(),
                                                                   .backend = &backend(),
                                                                   .metrics = &metrics_,
                                                                   .leases = leases_.get(),
                                                                   .activity = activity_.get(),
                                                                   .monitor = monitor_.get()});
  Must(services_->Start());
}

void LoneMember::Connect() {
  grpc::ChannelArguments arguments;
  arguments.SetMaxReceiveMessageSize(-1);
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  // Tests measure the memory of this process, which includes the client. By default, the client
  // enlarges its flow control windows, and can then buffer over 100 MB for each stream.
  arguments.SetInt(GRPC_ARG_HTTP2_BDP_PROBE, 0);
  channel_ = grpc::CreateCustomChannel(address(), grpc::InsecureChannelCredentials(), arguments);
  kv_ = etcdserverpb::KV::NewStub(channel_);
  maintenance_ = etcdserverpb::Maintenance::NewStub(channel_);
  lease_ = etcdserverpb::Lease::NewStub(channel_);
}

LoneMember::~LoneMember() {
  services_->Stop(absl::Seconds(1));
  std::promise<void> stopped;
  replica_->Stop(absl::ZeroDuration(), [&] { stopped.set_value(); });
  stopped.get_future().wait();
  services_.reset();
  monitor_.reset();
  leases_->Close();
  replica_.reset();
  leases_.reset();
  machine_.reset();
}

std::string LoneMember::address() const { return fmt::format("127.0.0.1:{}", services_->port()); }

grpc::Status LoneMember::Put(const std::string& key, const std::string& value) {
  grpc::ClientContext context;
  etcdserverpb::PutRequest request;
  request.set_key(key);
  request.set_value(value);
  etcdserverpb::PutResponse response;
  return kv_->Put(&context, request, &response);
}

}  // namespace kv::api
