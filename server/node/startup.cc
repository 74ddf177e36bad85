#include "server/node/startup.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/status.h"
#include "server/cluster/hello.h"
#include "server/replica/recovery.h"
#include "storage/disk/files.h"

namespace kv {
namespace {

constexpr absl::Duration kLockRetry = absl::Seconds(1);
constexpr absl::Duration kSpacePoll = absl::Seconds(1);
// The least time between two starts, in case that the disk fills up again at once.
constexpr absl::Duration kFullDiskPause = absl::Seconds(3);
constexpr absl::Duration kBackupPoll = absl::Milliseconds(200);
constexpr absl::Duration kOldDriverLasts = absl::Seconds(10);

// Tries to create about as many files as a start does. Many file systems do not report their
// inodes.
bool HasFreeInodes(rocksdb::Env* env, const std::string& scratch) {
  constexpr int kInodes = 32;
  absl::Status made = CreateDirectory(env, scratch);
  for (int i = 0; i < kInodes && made.ok(); ++i)
    made = CreateDirectory(env, fmt::format("{}/{}", scratch, i));
  RemoveDirectory(env, scratch).IgnoreError();
  return !absl::IsResourceExhausted(made);
}

}  // namespace

void Startup::Start() {
  const absl::StatusOr<bool> locked = disk_.TryLock();
  if (!locked.ok()) return done_(locked.status());
  if (*locked) return context_.config.disk_was_full ? BeginToAwaitSpace() : LoadDisk();
  if (wait_log_limit_.Allow(context_.runtime.Uptime())) {
    context_.Warn(
        fmt::format("another process uses the data directory; waiting until it ends: data-dir={}",
                    context_.config.data_dir));
  }
  context_.After(kLockRetry, [this] { Start(); });
}

void Startup::BeginToAwaitSpace() {
  // Unfinished snapshots may be what fills the disk. Each start deletes them anyway.
  for (const char* folder : {"member/incoming", "member/outgoing"}) {
    RemoveDirectory(context_.env, disk_.Path(folder)).IgnoreError();
  }
  // Open the peer port, so that the status at other members can name the cause.
  const auto identity = cluster::ReadIdentity(context_.env, disk_.Path("identity"));
  if (identity.ok() && *identity) {
    disk_.set_identity(**identity);
    if (const absl::Status opened = OpenPorts(); !opened.ok()) return done_(opened);
  }
  AwaitSpace(context_.runtime.Uptime() + kFullDiskPause);
}

void Startup::AwaitSpace(absl::Duration earliest) {
  const absl::Duration now = context_.runtime.Uptime();
  const DiskSpace disk = context_.config.measure_disk().value_or(DiskSpace());
  // A start may write the whole log once more, into the state.
  const uint64_t mib = (std::min(disk.used, DiskSpace::kLogBytes - 1) >> 20) + 1;
  if (now >= earliest && disk.free >= mib << 20 &&
      HasFreeInodes(context_.env, disk_.Path("member/outgoing"))) {
    context_.Info("the disk has free space again");
    context_.SetDiskHealth({});
    context_.Report(disk_.identity().state, {});
    return LoadDisk();
  }
  const std::string wanted = fmt::format(
      "{} MiB of free space and for free inodes in {}, because the disk was full; {} MiB are free",
      mib, context_.config.data_dir, disk.free >> 20);
  if (wait_log_limit_.Allow(now)) context_.Warn("waiting for " + wanted);
  context_.SetDiskHealth({.awaited_free_bytes = mib << 20});
  context_.Report(disk_.identity().state, {wanted});
  context_.After(kSpacePoll, [this, earliest] { AwaitSpace(earliest); });
}

void Startup::LoadDisk() {
  absl::Status status = disk_.Load();
  if (status.ok()) status = OpenPorts();
  if (!status.ok()) return done_(status);
  const cluster::Identity& identity = disk_.identity();
  const bool holds_data = identity.initialized && (identity.state == cluster::State::kMember ||
                                                   identity.state == cluster::State::kStale);
  // The id that --force-new-cluster must name. After a fork, it is the successor's id.
  const uint64_t replaceable =
      identity.superseded_by != 0 ? identity.superseded_by : identity.cluster_id;
  if (!holds_data) return BecomeMember();
  if (context_.config.force_new_cluster != replaceable) {
    // Read a stale disk's log for status reports, as it may be the last copy. Join even on error.
    if (identity.state == cluster::State::kStale) disk_.Inspect().IgnoreError();
    return BecomeMember();
  }
  forced_recovery_.emplace(context_, disk_, node_status(), [this](const absl::Status& recovered) {
    recovered.ok() ? BecomeMember() : done_(recovered);
  });
  forced_recovery_->Start();
}

absl::Status Startup::OpenPorts() {
  if (std::exchange(ports_open_, true) || !context_.config.disk_taken) return absl::OkStatus();
  return context_.config.disk_taken();
}

void Startup::BecomeMember() {
  const bool rejoins = context_.config.discovery && !disk_.history().suspect;
  if (disk_.log_damaged() && disk_.identity().state == cluster::State::kStale && !rejoins) {
    return done_(absl::DataLossError("this member has a damaged disk, and must not vote"));
  }
  MakeBootstrap(disk_.identity());
  bootstrap_->Start([this](const absl::Status& status) {
    if (!context_.active) return;
    disk_.set_identity(bootstrap_->identity());
    status.ok() ? AwaitBackup() : done_(status);
  });
}

void Startup::MakeBootstrap(cluster::Identity identity) {
  cluster::BootstrapDriver::Parts parts{
      .runtime = &context_.runtime,
      .network = &context_.network,
      .loop = context_.loop.get(),
      .env = context_.env,
      .identity_path = disk_.Path("identity"),
      .desired = context_.config.desired,
      .names = context_.config.names,
      .marker = context_.config.marker,
      .log = std::bind_front(&NodeContext::Info, &context_),
      .warn = std::bind_front(&NodeContext::Warn, &context_),
      .add_running_status = add_running_status_,
      // Post the call, because BeginAnew replaces the driver that runs this callback.
      .begin_anew = [this] { context_.loop->Post([this] { BeginAnew(); }); },
      .report = std::bind_front(&NodeContext::Report, &context_)};
  bootstrap_ = std::make_unique<cluster::BootstrapDriver>(std::move(parts), MakeBootstrapOptions(),
                                                          std::move(identity));
}

cluster::BootstrapOptions Startup::MakeBootstrapOptions() const {
  const NodeConfig& config = context_.config;
  cluster::BootstrapOptions options{.name = config.name,
                                    .list = config.initial_cluster,
                                    .discovery = config.discovery,
                                    .peer_urls = disk_.peer_urls(),
                                    .client_urls = config.client_urls,
                                    .token_hash = cluster::HashToken(config.initial_cluster_token),
                                    .config_hash = {},
                                    .version = config.version,
                                    .machine_version = config.machine_version,
                                    .cluster_exists = config.initial_cluster_exists,
                                    .backup = disk_.backup(),
                                    .log_damaged = disk_.log_damaged()};
  if (options.discovery) options.discovery->has_marker = config.marker != nullptr;
  if (!config.discovery) {
    options.config_hash =
        cluster::HashConfiguration(config.initial_cluster_token, config.initial_cluster);
  }
  return options;
}

void Startup::BeginAnew() {
  if (!context_.active) return;
  if (const absl::Status blank = disk_.MakeBlank(); !blank.ok()) return done_(blank);
  context_.Info(fmt::format("this disk starts again as a new, blank disk: uuid={}",
                            disk_.identity().node_uuid));
  bootstrap_->Close();
  // Keep the old driver alive, because its next tick is already posted.
  context_.loop->PostAfter(kOldDriverLasts, [old = std::move(bootstrap_)] {});
  BecomeMember();
}

void Startup::AwaitBackup() {
  const absl::StatusOr<bool> waits = disk_.AwaitsBackup();
  if (!waits.ok()) return done_(waits.status());
  if (!*waits) return OpenData();
  const std::string wanted = fmt::format(
      "a backup to create the cluster from; run \"kvctl snapshot restore - --data-dir {} < FILE\" "
      "on the machine or in the pod of \"{}\"",
      context_.config.data_dir, context_.config.name);
  if (wait_log_limit_.Allow(context_.runtime.Uptime())) context_.Info("waiting for " + wanted);
  context_.Report(disk_.identity().state, {wanted});
  context_.After(kBackupPoll, [this] { AwaitBackup(); });
}

void Startup::OpenData() {
  const cluster::Identity& identity = disk_.identity();
  const bool may_be_old =
      context_.config.discovery && identity.initialized && identity.superseded_by == 0;
  absl::StatusOr<MemberData> data = disk_.Open(bootstrap_->joined());
  if (!data.ok() || !may_be_old) return done_(std::move(data));
  const raft::StoredState& stored = data->stored;
  const cluster::LoneVoter voter{
      .cluster_id = identity.cluster_id,
      .members = NewestMembers(stored),
      .last_index = stored.entries.empty() ? stored.base.index : stored.entries.back()->index};
  if (!voter.members.IsSoleVoter(identity.member_id)) return done_(std::move(data));
  sole_voter_check_.emplace(context_, disk_, node_status(), voter,
                            [this, data = std::move(data)]() mutable { done_(std::move(data)); });
  sole_voter_check_->Start();
}

void Startup::Halt(std::string reason) {
  if (const absl::Status opened = OpenPorts(); !opened.ok())
    return context_.config.fatal(Message(opened));
  if (bootstrap_) return bootstrap_->Halt(std::move(reason));
  cluster::Identity identity = disk_.identity();
  // Without discovery, pose as a member, because the driver would otherwise try to found or join.
  if (!context_.config.discovery) identity.state = cluster::State::kMember;
  MakeBootstrap(std::move(identity));
  bootstrap_->Halt(std::move(reason));
  bootstrap_->Start([](const absl::Status&) {});
}

void Startup::Close() {
  if (bootstrap_) bootstrap_->Close();
}

cluster::NodeStatus Startup::node_status() const {
  if (bootstrap_) return bootstrap_->node_status();
  cluster::NodeStatus status = cluster::StatusOf(MakeBootstrapOptions(), disk_.identity());
  disk_.Describe(status);
  return status;
}

}  // namespace kv
