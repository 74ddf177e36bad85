#include "client/kvctl/backup/live_import.h"

#include <fmt/format.h>

#include <chrono>
#include <functional>
#include <set>
#include <thread>
#include <utility>

#include "absl/time/clock.h"
#include "base/sha256.h"
#include "client/cpp/backend.h"
#include "client/kvctl/backup/change_feed.h"
#include "client/kvctl/backup/download.h"
#include "client/kvctl/cli/progress_line.h"
#include "client/kvctl/cli/signals.h"
#include "client/kvctl/files/owner_env.h"
#include "client/kvctl/remote/store_queries.h"
#include "server/ops/backup/restore.h"
#include "storage/disk/disk_error.h"
#include "storage/etcd/etcd_file.h"
#include "storage/etcd/import.h"
#include "storage/etcd/state_builder.h"
#include "storage/snapshot/restore.h"

namespace kv::kvctl {
namespace {

using Clock = std::chrono::steady_clock;

constexpr absl::Duration kInterruptPollInterval = absl::Milliseconds(100);
constexpr auto kLagInterval = std::chrono::seconds(1);
constexpr auto kCheckInterval = std::chrono::seconds(10);
// How long each of the final steps, which follow Ctrl-C, may keep failing or make no progress.
constexpr auto kImportStepTimeout = std::chrono::seconds(30);
constexpr int kAttemptsMax = 10;  // Kept low, as each attempt may download a snapshot.

absl::Status UsersChangedError() {
  return absl::FailedPreconditionError(
      "users or roles changed on the source after the snapshot was taken, and passwords cannot be "
      "copied through the API; do not change them during the restore");
}

// Whether the error is a temporary failure of the source cluster, so that a retry may succeed.
bool IsTransient(const absl::Status& status) {
  if (IsDiskError(status)) return false;
  return absl::IsUnavailable(status) || absl::IsDeadlineExceeded(status);
}

absl::Status NothingRestored(const absl::Status& why) {
  return MakeStatus(why.code(), "{}. Nothing was restored; run the command again{}", Message(why),
                    absl::IsPermissionDenied(why) ? " with --user=root" : "");
}

// One attempt to import a running cluster (the "source"). It fails with Aborted if it has missed
// some of the source's changes, in which case a new attempt may succeed.
class LiveImport {
 public:
  LiveImport(const Session& session, client::RpcClient* client, const std::string& data_dir)
      : client_(client),
        source_(client, session.call_options()),
        download_path_(fmt::format("{}/{}", data_dir, kRestoreDownloadFile)) {}
  ~LiveImport() { RemoveFile(env_, download_path_).IgnoreError(); }

  // Implements SnapshotExtractor, so it is called twice. The first call downloads and verifies a
  // snapshot. The second imports it into `target`, and follows the source until Ctrl-C.
  absl::StatusOr<SnapshotInfo> Read(const std::string& target) {
    return target.empty() ? Download() : Follow(target);
  }

 private:
  absl::StatusOr<SnapshotInfo> Download() {
    ASSIGN_OR_RETURN(const Revision revision, source_.LatestRevision());
    RETURN_IF_ERROR(BeginRestore(env_, ParentDirectory(download_path_)).status());
    ASSIGN_OR_RETURN(feed_, ChangeFeed::Open(client_, revision + 1, download_path_));
    Say("Downloading a snapshot.");
    RETURN_IF_ERROR(FetchSnapshot());
    extract_ = backup::WithVersionCheck(OpenSnapshotFile(
        env_, download_path_, {.checksums = Checksums::kSmallFiles, .progress = Reporter()}));
    ASSIGN_OR_RETURN(SnapshotInfo verified, extract_({}));
    if (verified.header.revision >= revision) return verified;
    return absl::AbortedError("the snapshot came from a lagging member");
  }

  // Returns a progress callback that also cancels the import if the watch on the source has ended.
  OnProgress Reporter() {
    return [this, show = line_.Reporter()](std::string_view step, uint64_t done, uint64_t total) {
      RETURN_IF_ERROR(feed_->status());
      return show(step, done, total);
    };
  }

  absl::Status FetchSnapshot() {
    const OnProgress progress = finishing_ ? IgnoreProgress : Reporter();
    return DownloadSnapshot(*client_, download_path_, absl::InfiniteDuration(), progress).status();
  }

  absl::StatusOr<SnapshotInfo> Follow(const std::string& target) {
    Say("Importing the snapshot.");
    ASSIGN_OR_RETURN(SnapshotInfo snapshot, std::exchange(extract_, nullptr)(target));
    RETURN_IF_ERROR(RemoveFile(env_, download_path_));
    ASSIGN_OR_RETURN(state_, StateBuilder::Open(env_, target));
    ASSIGN_OR_RETURN(const Mvcc* store, state_->Read());
    ASSIGN_OR_RETURN(users_, UsersOf(store->Latest()));
    RETURN_IF_ERROR(RememberLastRevision(store->Latest()));
    for (const Lease& lease : store->Leases()) used_leases_.insert(lease.id);
    for (const std::string& warning : std::exchange(snapshot.warnings, {})) Say(warning + ".");
    RETURN_IF_ERROR(feed_->status());
    Say("Following changes. To finish, stop all writers and then press Ctrl-C.");
    RETURN_IF_ERROR(AppendUntilInterrupt());

    finishing_ = true;
    Say("Finishing.");
    RETURN_IF_ERROR(WithRetries(&LiveImport::CatchUpWithLeases));
    RETURN_IF_ERROR(WithRetries(&LiveImport::CheckUsers));
    RETURN_IF_ERROR(WithRetries(&LiveImport::MirrorCompaction));
    Revision latest = 0;
    RETURN_IF_ERROR(WithRetries([&latest](LiveImport& self) {
      ASSIGN_OR_RETURN(latest, self.source_.LatestRevision());
      return absl::OkStatus();
    }));
    const uint64_t cluster_id = snapshot.header.cluster_id;
    snapshot.checksums = Checksums::kSmallFiles;
    ASSIGN_OR_RETURN(snapshot.header, state_->Finish(snapshot.checksums));
    snapshot.header.cluster_id = cluster_id;
    // Members compare this hash to check that they restored the same data. It must differ between
    // imports, because two imports can have different leases at the same revision. Hashing the
    // manifest achieves that, since it depends on the database's random ID.
    snapshot.sha256 = HexSha256(EncodeManifest(snapshot.header.manifest));
    if (latest > snapshot.header.revision) {
      snapshot.warnings.push_back(fmt::format(
          "the source has advanced to revision {}, and those changes were not restored. This is "
          "harmless if they are only lease expirations. If a client is still writing, its writes "
          "would be lost: stop it, empty the data directory and run the command again",
          latest));
    }
    return snapshot;
  }

  // Retries `step` after transient errors for up to kImportStepTimeout, because a failure discards
  // the whole import.
  absl::Status WithRetries(const std::function<absl::Status(LiveImport&)>& step) {
    const Clock::time_point until = Clock::now() + kImportStepTimeout;
    for (;;) {
      absl::Status status = step(*this);
      // Give up if the watch broke, because a different store may now be at the same address.
      RETURN_IF_ERROR(feed_->status());
      if (!IsTransient(status) || Clock::now() >= until) return status;
      Say(Text(status) + "; retrying.");
      std::this_thread::sleep_for(kLagInterval);
    }
  }

  absl::Status AppendUntilInterrupt() {
    Clock::time_point next_lag_report;
    Clock::time_point next_check;
    while (!Interrupted()) {
      RETURN_IF_ERROR(AppendNext());
      const Clock::time_point now = Clock::now();
      if (now < next_lag_report) continue;
      const std::string lag = DescribeLag();
      next_lag_report = Clock::now() + kLagInterval;
      line_.Show(lag);
      if (now < next_check) continue;
      if (!line_.visible()) Say(lag);
      // Ignore transient errors, because Follow() repeats both calls after Ctrl-C.
      for (const absl::Status& status : {CheckUsers(), MirrorCompaction()}) {
        if (!IsTransient(status)) RETURN_IF_ERROR(status);
      }
      next_check = Clock::now() + kCheckInterval;
    }
    return absl::OkStatus();
  }

  std::string DescribeLag() const {
    const absl::StatusOr<Revision> latest = source_.LatestRevision();
    const Revision own = state_->revision();
    if (!latest.ok()) return fmt::format("At revision {}; the source is not responding.", own);
    return fmt::format("At revision {}, {} behind.", own, *latest - own);
  }

  // Fails if the watch reports other deletions for the snapshot's last revision than the snapshot
  // has. This can happen when the source is kvd and exports an etcd-format snapshot while revoking
  // a large lease: the file then ends with a synthetic revision that deletes the lease's keys.
  absl::Status CheckLastRevision(const pb::WatchResponse& response) const {
    if (last_deletions_.empty()) return absl::OkStatus();
    std::vector<std::string> deleted;
    bool is_included = false;
    for (const mvccpb::Event& event : response.events()) {
      if (event.kv().mod_revision() != backup_revision_) continue;
      is_included = true;
      if (event.type() == mvccpb::Event::DELETE) deleted.push_back(event.kv().key());
    }
    if (!is_included || deleted == last_deletions_) return absl::OkStatus();
    return absl::AbortedError("the snapshot was taken during a large lease revocation");
  }

  // Records which keys the snapshot's last revision deleted, for CheckLastRevision().
  absl::Status RememberLastRevision(const View& backup) {
    backup_revision_ = backup.revision();
    if (backup_revision_ <= backup.applied_state().compacted) return absl::OkStatus();
    ASSIGN_OR_RETURN(const auto revisions, backup.History(backup_revision_, /*events_max=*/1));
    for (const RevisionEvents& revision : revisions) {
      for (const KeyEvent& event : revision.events) {
        if (event.record->tombstone) last_deletions_.push_back(event.key);
      }
    }
    return absl::OkStatus();
  }

  // Waits up to kInterruptPollInterval for a watch response, and adds its events to `state_`.
  absl::Status AppendNext() {
    ASSIGN_OR_RETURN(pb::WatchResponse response, feed_->Next(kInterruptPollInterval));
    RETURN_IF_ERROR(CheckLastRevision(response));
    // The watch started before the snapshot was taken, so skip the events that `state_` already
    // has.
    const Revision known = state_->revision();
    uint32_t sub = 0;
    for (mvccpb::Event& event : *response.mutable_events()) {
      mvccpb::KeyValue& pair = *event.mutable_kv();
      const Revision revision = pair.mod_revision();
      if (revision <= known) continue;
      if (revision != state_->revision()) {
        if (revision != state_->revision() + 1) {
          return Aborted("the source sent revision {} after {}", revision, state_->revision());
        }
        sub = 0;
      }
      KeyRecord record{.mod = revision, .sub = sub++, .tombstone = true};
      if (event.type() == mvccpb::Event::PUT) {
        record = {.create = pair.create_revision(),
                  .mod = revision,
                  .sub = record.sub,
                  .version = pair.version(),
                  .lease = pair.lease(),
                  .value = std::move(*pair.mutable_value())};
      }
      if (record.lease != 0) used_leases_.insert(record.lease);
      RETURN_IF_ERROR(state_->Add(pair.key(), std::move(record)));
    }
    return absl::OkStatus();
  }

  // Copies the source's leases, and catches up with its latest revision. Leases can't be read at a
  // revision, so the order matters: list them first, and then apply the events, which delete the
  // keys of any lease that expired before the listing. A lease that is granted after the listing is
  // copied only if a key uses it.
  absl::Status CatchUpWithLeases() {
    // Listing leases reads the member's local state, so bring that up to date with a linearizable
    // read first.
    RETURN_IF_ERROR(source_.LatestRevision().status());
    ASSIGN_OR_RETURN(StoreQueries::Ttls ttls, source_.Leases());
    ASSIGN_OR_RETURN(const Revision last, source_.LatestRevision());
    RETURN_IF_ERROR(CatchUpTo(last));

    // Look up the leases that have keys but were not in the listing.
    std::vector<int64_t> unknown;
    ASSIGN_OR_RETURN(const Mvcc* store, state_->Read());
    for (const int64_t id : used_leases_) {
      if (ttls.contains(id)) continue;
      ASSIGN_OR_RETURN(const std::optional<std::string> key, store->Latest().FindAttached(id, {}));
      if (key) unknown.push_back(id);
    }
    ASSIGN_OR_RETURN(StoreQueries::Ttls granted_since, source_.Leases(unknown));
    ttls.merge(granted_since);
    // A lease that is still missing has expired or been revoked, and the source has not finished
    // deleting its keys. Give it a TTL of 1 s, so that the new cluster deletes them.
    for (const int64_t id : unknown) ttls.try_emplace(id, 1);

    // Each lease gets its full TTL, because its holder cannot renew it during the migration.
    std::vector<Lease> leases;
    for (const auto& [id, ttl] : ttls) leases.push_back({.id = id, .ttl = ttl});
    return state_->ReplaceLeases(leases);
  }

  absl::Status CatchUpTo(Revision last) {
    if (last < state_->revision()) {
      return absl::AbortedError("the source's revision went backward");
    }
    Clock::time_point last_advance = Clock::now();
    while (state_->revision() < last) {
      const Revision before = state_->revision();
      line_.Show(fmt::format("At revision {}, {} behind.", before, last - before));
      RETURN_IF_ERROR(AppendNext());
      if (state_->revision() > before) last_advance = Clock::now();
      if (Clock::now() - last_advance < kImportStepTimeout) continue;
      return Unavailable(
          "the source is at revision {}, but has sent nothing after revision {} for {} s", last,
          before, kImportStepTimeout.count());
    }
    return absl::OkStatus();
  }

  // If the source has compacted its history further than `state_`, compacts `state_` to match.
  absl::Status MirrorCompaction() {
    ASSIGN_OR_RETURN(const bool compacted,
                     source_.IsCompacted(std::max<Revision>(state_->compacted(), 1)));
    if (!compacted) return absl::OkStatus();
    ASSIGN_OR_RETURN(const Revision revision, source_.CompactedRevision());
    state_->SetCompacted(std::min(revision, state_->revision()));
    // After Ctrl-C, leave the compaction to the new cluster, to keep the downtime short.
    for (bool more = true; more && !Interrupted();) {
      ASSIGN_OR_RETURN(more, state_->CompactStep());
    }
    return absl::OkStatus();
  }

  // Fails if the source's users or roles have changed since the snapshot was taken.
  absl::Status CheckUsers() {
    ASSIGN_OR_RETURN(const std::optional<pb::AuthStatusResponse> status, source_.AuthStatus());
    if (status) return CheckUsersAre(status->enabled(), status->authrevision());
    // etcd 3.4 lacks AuthStatus. If the snapshot had no users or roles, check that there are still
    // none. Otherwise the only way to tell is to download a second snapshot at the end.
    if (users_.users.empty() && users_.roles.empty()) {
      ASSIGN_OR_RETURN(const auto now, source_.UsersAndRoles());
      return now.empty() ? absl::OkStatus() : UsersChangedError();
    }
    if (!finishing_) return absl::OkStatus();
    Say("Downloading another snapshot, because etcd 3.4 cannot report whether its users have "
        "changed.");
    RETURN_IF_ERROR(FetchSnapshot());
    ASSIGN_OR_RETURN(std::optional<EtcdReader> file, EtcdReader::Open(env_, download_path_));
    if (!file) return UsersChangedError();
    ASSIGN_OR_RETURN(const EtcdMetadata now, file->ReadMetadata());
    return CheckUsersAre(now.users.enabled, now.users.revision);
  }

  absl::Status CheckUsersAre(bool enabled, uint64_t revision) const {
    const bool same = enabled == users_.enabled && revision == users_.revision;
    return same ? absl::OkStatus() : UsersChangedError();
  }

  void Say(std::string_view text) {
    ProgressLine::Clear();
    fmt::print(stderr, "{}\n", text);
  }

  rocksdb::Env* const env_ = OwnerEnv();
  client::RpcClient* const client_;
  const StoreQueries source_;
  const std::string download_path_;
  ProgressLine line_;
  std::unique_ptr<ChangeFeed> feed_;
  SnapshotExtractor extract_;
  std::optional<StateBuilder> state_;
  Users users_;  // The users in the snapshot file.
  Revision backup_revision_ = 0;
  std::vector<std::string> last_deletions_;  // The keys deleted at `backup_revision_`.
  bool finishing_ = false;
  std::set<int64_t> used_leases_;  // The leases that may have keys.
};

// Connects to the first endpoint that serves requests. Each attempt sticks to one endpoint, so that
// the snapshot, the changes and the leases all come from the same store.
absl::StatusOr<std::unique_ptr<client::RpcClient>> ConnectToOne(const Session& session) {
  const auto answer = session.Call(client::kRange, client::RequestFor({std::string(1, '\0')}));
  RETURN_IF_ERROR(answer.status);
  return session.Connect(answer.endpoint);
}

}  // namespace

absl::StatusOr<SnapshotInfo> RunLiveImport(const Session& session, const std::string& data_dir,
                                           std::string_view initial_cluster) {
  for (int attempt = 1;; ++attempt) {
    const absl::StatusOr<std::unique_ptr<client::RpcClient>> client = ConnectToOne(session);
    absl::Status why = client.status();
    if (client.ok()) {
      LiveImport importer(session, client->get(), data_dir);
      absl::StatusOr<SnapshotInfo> snapshot = PrepareRestore(
          OwnerEnv(), std::bind_front(&LiveImport::Read, &importer), data_dir, {}, initial_cluster);
      if (snapshot.ok()) return snapshot;
      why = snapshot.status();
    } else if (attempt == 1) {
      return NothingRestored(why);  // The address or credentials are probably wrong.
    }
    const bool may_succeed = absl::IsAborted(why) || IsTransient(why);
    if (!may_succeed || attempt == kAttemptsMax || Interrupted()) return NothingRestored(why);
    Warn(fmt::format("{}; starting over in {} s. Do not stop the clients yet", Text(why), attempt));
    const Clock::time_point until = Clock::now() + std::chrono::seconds(attempt);
    while (Clock::now() < until) {
      if (Interrupted()) return NothingRestored(why);
      absl::SleepFor(kInterruptPollInterval);
    }
  }
}

}  // namespace kv::kvctl
