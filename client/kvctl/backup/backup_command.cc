// The commands `kvctl backup key|list|verify|restore|export`. They need no running cluster.
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <sys/stat.h>

#include "absl/time/clock.h"
#include "base/wildcard_hint.h"
#include "client/kvctl/backup/commands.h"
#include "client/kvctl/backup/replay_job.h"
#include "client/kvctl/backup/restoring.h"
#include "client/kvctl/cli/signals.h"
#include "client/kvctl/files/owner_env.h"
#include "client/kvctl/output/json_lines.h"
#include "client/kvctl/remote/session.h"
#include "server/ops/backup/restore.h"
#include "storage/backup/succession.h"

namespace kv::kvctl {
namespace {

using backup::Planner;

Outcome VerifyBackup(const ScratchArguments& arguments, ReplayJob& job) {
  job.options.verify = true;
  const bool verifies_newest = !job.options.target.time && !job.options.target.revision;
  Outcome outcome =
      WithScratchState(job, arguments.scratch_dir, [&](backup::Replay& replay) -> Outcome {
        const KvStore& state = replay.store();
        const absl::Status restorable =
            CheckCanApply("the backup", state.cluster_version(), kMaxClusterVersion);
        if (!restorable.ok()) return Fail(kError, Message(restorable));
        PrintResult(
            arguments,
            fmt::format("Verified: {} keys, {} leases and {} users at {}.\nThe digest matches the "
                        "cluster's. The hash of keys, leases and users matches at revision {}.\n",
                        state.applied_state().keys, state.mvcc()->lease_count(),
                        state.users()->users.size(), PointText(replay.plan().end),
                        replay.hashed_revision()),
            {{"keys", state.applied_state().keys},
             {"leases", state.mvcc()->lease_count()},
             {"users", state.users()->users.size()},
             {"revision", replay.plan().end.revision},
             {"time", backup::TimeText(replay.plan().end.time)}});
        // Only a verification of the newest state is recorded in the backup.
        if (!verifies_newest) return kOk;
        umask(S_IRWXO);  // Allow group access, which kvd may need to read the verification record.
        if (const absl::Status recorded = replay.RecordVerification(absl::Now()); !recorded.ok()) {
          Warn("cannot record this verification in the backup: " + Text(recorded));
        }
        return kOk;
      });
  if (verifies_newest && !job.planner.corruption().empty()) {
    fmt::print(stderr,
               "Next: move the corrupt object out of the backup. A running cluster then creates a "
               "new base, by default within 10 minutes.\n");
  }
  return outcome;
}

struct BackupExportArguments : ScratchArguments {
  std::string prefix = Bind(&prefix, "prefix", "export only keys with this prefix");
};

// Returns the time that a restored cluster would give the lease, or nullopt for a permanent key.
std::optional<int64_t> SavedTtl(const Mvcc& store, int64_t id) {
  if (id == 0) return std::nullopt;
  const std::optional<Lease> lease = store.FindLease(id);
  if (!lease || lease->ended()) return 0;
  return lease->remaining > 0 ? lease->remaining : lease->ttl;
}

Outcome ExportBackup(const BackupExportArguments& arguments, ReplayJob& job) {
  const std::string& prefix = arguments.prefix;
  const KeyRange range = KeyRange::FromRequest(prefix, EndOfPrefix(prefix));
  return WithScratchState(job, arguments.scratch_dir, [&](backup::Replay& replay) -> Outcome {
    const View view = replay.store().Latest();
    KeyIterator iterator = view.NewIterator(range, Direction::kAscending);
    int64_t keys = 0;
    for (; iterator.Next() && iterator.ReadValue(); ++keys) {
      mvccpb::KeyValue pair;
      FillKeyValue(iterator.key(), iterator.record(), pair);
      Print(FormatLine(pair, SavedTtl(*replay.store().mvcc(), pair.lease())));
      if (std::ferror(stdout) != 0) return kInputOutput;  // main() reports the error.
      if (Interrupted()) return Fail(kInterrupted, "interrupted; the export is incomplete");
    }
    if (!iterator.status().ok()) return Fail(kError, Message(iterator.status()));
    if (const std::string hint = WildcardHint(prefix); keys == 0 && !hint.empty()) Warn(hint);
    if (FlushOutput().ok()) fmt::print(stderr, "Exported {} keys.\n", keys);
    return kOk;
  });
}

struct BackupRestoreArguments : RestoreArguments, ReplayArguments {};

Outcome RestoreBackup(const BackupRestoreArguments& arguments, ReplayJob& job) {
  const auto restore = [&](const std::string& data_dir,
                           RestoreOptions& options) -> absl::StatusOr<SnapshotInfo> {
    // The restored cluster must start above the revisions of all clusters in the backup store. If
    // one of them is unreadable, continue only if the user has set --bump-revision.
    if (const absl::Status read = backup::BeginAboveClusters(job.store, options); !read.ok()) {
      if (!arguments.bump_revision) {
        return InvalidArgument(
            Text(read) +
            ". To restore anyway, set --bump-revision above the revisions of that cluster");
      }
      Warn(Text(read));
    }
    return PrepareRestore(OwnerEnv(), backup::ReadRepository(job.planner, job.options), data_dir,
                          options, arguments.initial_cluster);
  };
  return RunRestore(arguments, RestoreSource::kBackup, restore);
}

// Adds a row for each chain, which is a range of revisions that can be restored without a gap.
absl::Status AddChains(const backup::Repository& repository, std::vector<Row>& rows) {
  ASSIGN_OR_RETURN(Planner planner, Planner::Open(repository));
  // UINT64_MAX makes the integrity check of the log segments start with the newest one.
  ASSIGN_OR_RETURN(const backup::Inventory inventory, planner.Inspect(UINT64_MAX));
  for (const std::string& ignored : planner.ignored()) Warn(ignored);
  for (const std::string& corruption : inventory.corruption) Warn(corruption);
  if (const absl::Status complete = planner.CheckComplete(); !complete.ok()) Warn(Text(complete));
  const backup::BackupHead head = planner.head().value_or(backup::BackupHead());
  std::vector<backup::Chain> chains = planner.Chains();
  if (!planner.has_key() && !chains.empty()) {
    Warn(
        fmt::format("the backup of {:x} was listed by object names and sizes only; pass its "
                    "--key-file to check it",
                    repository.cluster_id()));
    // If the backup's `head` object (its summary) records a gap, start the last chain after it.
    // Without the encryption key, that is the only sign of an incomplete base snapshot.
    backup::Chain& last = chains.back();
    if (head.HasRetentionGap() && last.begin.index < head.first.index &&
        head.first.index <= last.end.index) {
      last.begin = head.first;
    }
  }
  // `promised` is the oldest log index that should be restorable under the retention period.
  if (head.promised != 0 && !chains.empty() && chains.back().begin.index > head.promised) {
    Warn(fmt::format("the backup of {:x} has a gap before {}", repository.cluster_id(),
                     PointText(chains.back().begin)));
  }
  for (const backup::Chain& chain : chains) {
    const absl::Time verified = LastVerified(chain, inventory.verifications);
    rows.push_back({fmt::format("{:x}", repository.cluster_id()),
                    backup::TimeText(chain.begin.time), backup::TimeText(chain.end.time),
                    std::to_string(chain.begin.revision), std::to_string(chain.end.revision),
                    std::to_string(chain.bases.size()),
                    verified == absl::UnixEpoch() ? "" : backup::TimeText(verified),
                    planner.has_key() ? "yes" : "no"});
  }
  return absl::OkStatus();
}

void WarnIfHistoriesDiverge(ObjectStore& store, const std::vector<uint64_t>& clusters,
                            const backup::Keyring& keys) {
  std::vector<backup::ClusterBackup> all;
  for (const uint64_t id : clusters) {
    const auto found = backup::Repository(&store, id, keys).ReadHead();
    if (found.ok() && found->head) all.push_back({id, *found->head});
  }
  // The candidates are the backups that no other backup continues. A linear history has only one.
  const std::vector<uint64_t> candidates = backup::FindCandidates(all);
  if (candidates.size() < 2) return;
  Warn(
      fmt::format("the backups of {:x} do not form a single history, so kvd will not restore any "
                  "of them automatically",
                  fmt::join(candidates, " and ")));
}

Outcome ListBackups(const BackupArguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenOffline(arguments));
  RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kJson, Format::kTable}));
  ASSIGN_OR_RETURN(const auto store, OpenBackupStore(arguments));
  absl::StatusOr<std::vector<uint64_t>> clusters = backup::ListClusters(*store);
  RETURN_IF_ERROR(AsGeneralError(clusters.status()));
  ASSIGN_OR_RETURN(const backup::Keyring keys, BackupKeysOf(arguments));
  backup::DropForgedClusters(*store, keys, Warn, *clusters);
  std::vector<Row> rows;
  for (const uint64_t id : *clusters) {
    // A cluster whose history has forked has one backup ID for each branch. Warn about those.
    const uint64_t first = *std::ranges::find_if(*clusters, std::bind_front(IsSameCluster, id));
    if (first != id) Warn(backup::DescribeFork({first, id}));
    RETURN_IF_ERROR(AsGeneralError(AddChains({store.get(), id, keys, Warn}, rows)));
  }
  WarnIfHistoriesDiverge(*store, *clusters, keys);
  // Sort by start time. The column indexes here and in the loop correspond to `head` below.
  std::ranges::sort(rows, {}, [](const Row& row) { return row[1]; });
  std::vector<std::string> objects;
  for (Row& row : rows) {
    objects.push_back(
        fmt::format(R"({{"cluster_id":"{}","from_time":"{}","to_time":"{}","from_revision":{},)"
                    R"("to_revision":{},"bases":{},"verified":"{}","checked":{}}})",
                    row[0], row[1], row[2], row[3], row[4], row[5], row[6], row[7] == "yes"));
    if (row[6].empty()) row[6] = "never";
  }
  const Row head = {"cluster id",  "from",  "to",       "from revision",
                    "to revision", "bases", "verified", "checked"};
  const Format format = session.style().format;
  if (format == Format::kJson) {
    Print(fmt::format("[{}]\n", fmt::join(objects, ",")));
  } else {
    Print(format == Format::kTable ? Table(head, rows) : Columns(head, rows, /*left=*/3));
  }
  return kOk;
}

Outcome PrintBackupKey(const Arguments& arguments) {
  const std::string key = NewSecretKey();
  PrintResult(arguments, key, {{"key", std::string(Trim(key))}});
  return kOk;
}

// Makes `command` open the backup at its <url> argument and call `run`. `Own` is the type of the
// command's arguments, and `verb` begins its progress message.
template <typename Own>
Command WithReplay(std::string_view verb, Outcome (*run)(const Own&, ReplayJob&), Command command) {
  command.arguments = "<url>";
  command.run.flags = Own().flags;
  command.run.call = [verb, run](const Arguments& given) {
    const Own arguments = given.As<Own>();
    return RunReplayJob(verb, [&](ReplayJob& job) { return run(arguments, job); }, arguments);
  };
  return command;
}

std::vector<Command> ReplayCommands() {
  const Command verify{
      .name = "verify",
      .summary = "Verify a continuous backup by restoring it into a scratch directory",
      .text =
          "Runs a trial restore with the given flags, reads every value, and compares the\n"
          "checksums with those that the cluster recorded. If you verify the latest state\n"
          "and the check succeeds, kvctl records the result in the backup.\n\n"
          "Examples:\n"
          "  kvctl backup verify s3://bucket/prefix --key-file backup.key"};
  const Command restore{
      .name = "restore",
      .summary = "Restore a continuous backup into a new data directory",
      .text =
          "Restores the latest state, or the state at --to-time or --to-revision. If that\n"
          "isn't possible, the error lists the restorable ranges. Restore on one member,\n"
          "leave the other data directories empty, and start all members. The new cluster's\n"
          "revision is above that of any cluster backed up at this URL. With --bump-revision,\n"
          "it rises by a multiple of that number.\n\n"
          "Examples:\n"
          "  kvctl backup restore s3://bucket/prefix --key-file backup.key --data-dir "
          "/var/lib/kvd\n"
          "  kvctl backup restore file:///mnt/backups --data-dir /var/lib/kvd --to-time '10m ago'"};
  const Command export_command{
      .name = "export",
      .summary = "Export keys from a continuous backup as JSON lines",
      .text =
          "`kvctl import` reads this format, but it overwrites newer values.\n"
          "To recover deleted keys, use `kvctl revert --from-backup` instead.\n\n"
          "Examples:\n"
          "  kvctl backup export file:///mnt/backups --to-time '10m ago' --prefix /app/ > "
          "app.jsonl"};
  return {WithReplay("Verifying", VerifyBackup, verify),
          WithReplay("Restoring", RestoreBackup, restore),
          WithReplay("Reading", ExportBackup, export_command), BackupHistoryCommand()};
}

}  // namespace

Command BackupCommand() {
  std::vector<Command> children = ReplayCommands();
  children.push_back(
      {.name = "key",
       .summary = "Generate a random key for kvd's --backup-key-file",
       .text = "Keep a copy outside the cluster: the backup cannot be restored without it.\n\n"
               "Examples:\n"
               "  (umask 077; set -C; kvctl backup key > backup.key)",
       .run = PrintBackupKey});
  children.push_back(
      {.name = "list",
       .summary = "List the time ranges that a continuous backup can restore",
       .arguments = "<url>",
       .text = "Prints one line per range. Each cluster or timeline has its own range, and a gap\n"
               "in the backup starts a new one. kvctl skips any objects that it finds to be\n"
               "incomplete or forged. Without the encryption key, it can see only object names\n"
               "and sizes, and the CHECKED column shows \"no\". Only `kvctl backup verify` reads\n"
               "everything that a restore needs.\n\n"
               "Examples:\n"
               "  kvctl backup list s3://bucket/prefix --key-file backup.key",
       .run = ListBackups});
  for (Command& child : children) child.offline = true;
  std::ranges::sort(children, {}, &Command::name);
  return {.name = "backup",
          .summary = "List, verify and restore continuous backups",
          .text =
              "<url> is kvd's --backup-url, and defaults to $KVD_BACKUP_URL. The S3 endpoint and\n"
              "credentials come from the standard AWS_ environment variables.",
          .children = children};
}

}  // namespace kv::kvctl
