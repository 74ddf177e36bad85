#include "server/app/config/backup.h"

#include "base/sha256.h"
#include "base/status.h"

namespace kv {
namespace {

constexpr std::string_view kBackupGroup = "Continuous backup";

// Parses an RFC 3339 time. Rejects "10m ago", because its meaning would change on every restart.
absl::Status ReadRestoreTime(std::string_view text, std::optional<absl::Time>& target) {
  target = backup::ParseTargetTime(std::string(text), absl::UnixEpoch());
  if (target && !text.ends_with("ago")) return absl::OkStatus();
  return InvalidArgument("must be a time such as 2026-01-31T12:00:00Z (RFC 3339)");
}

absl::Status ReadRestoreRevision(std::string_view text, std::optional<Revision>& target) {
  return ReadNumber<Revision>(text, 1, kRevisionMax, "", target.emplace());
}

absl::Status ReadClusterId(std::string_view text, uint64_t& target) {
  target = ParseNumber<uint64_t>(text, 16).value_or(0);
  return target != 0 ? absl::OkStatus()
                     : InvalidArgument("must be an id that \"kvctl backup list\" prints");
}

// The error does not quote the URL, because a wrong one may contain a password.
absl::Status CheckStoreUrl(std::string_view flag, const std::string& url,
                           const ConfigSources& sources) {
  const absl::Status status = OpenObjectStore(url, sources.environment, nullptr).status();
  return status.ok() ? status : InvalidArgument("{}: {}", flag, Message(status));
}

// Hashes --restore-from and the flags that select the state to restore. Backups store this hash, so
// its input must stay the same in later releases.
uint64_t HashRestoreSetting(const Config& config) {
  if (!config.node.restore.fetches_backup()) return 0;
  const backup::Target& target = config.backup.restore_target;
  const std::string hash = HexSha256(fmt::format(
      "{} {:x} {} {}", config.node.restore.from, config.backup.restore_cluster_id,
      absl::ToUnixMillis(target.time.value_or(absl::UnixEpoch())), target.revision.value_or(0)));
  return ParseNumber<uint64_t>(hash.substr(0, 16), 16).value_or(0);
}

}  // namespace

Flags BackupFlags(Config& config) {
  backup::Options& options = config.backup.options;
  return {
      {"backup-url", Into(config.backup.url),
       "where to back up all changes: s3://BUCKET/PREFIX or file:///PATH", "none", kBackupGroup},
      ForSecurity({"backup-key-file", Into(config.backup.key_file),
                   "keys that encrypt the backup; see kvctl backup key", "none", kBackupGroup}),
      {"backup-interval", Into(options.interval, ReadDuration, absl::Milliseconds(100)),
       "a write is in the backup after this time", "10s", kBackupGroup},
      {"backup-retention", Into(options.retention, ReadLongDuration, absl::Seconds(1)),
       "how far back a restore can go, at least", "7d", kBackupGroup},
      {"backup-verify-interval",
       Into(options.verify_interval, ReadLongDuration, absl::ZeroDuration()),
       "how often a member restores the backup to verify it; 0s: never", "24h", kBackupGroup},
      {"restore-to-time", Into(config.backup.restore_target.time, ReadRestoreTime),
       "with --restore-from=URL: restore the state of this time", "the newest", kBackupGroup},
      {"restore-to-revision", Into(config.backup.restore_target.revision, ReadRestoreRevision),
       "with --restore-from=URL: restore this revision", "the newest", kBackupGroup},
      {"restore-cluster-id", Into(config.backup.restore_cluster_id, ReadClusterId),
       "with --restore-from=URL: the cluster to restore", "the only one", kBackupGroup},
  };
}

absl::Status CheckBackup(const ConfigSources& sources, Config& config) {
  const BackupConfig& backup = config.backup;
  const backup::Target& target = backup.restore_target;
  const bool restores_from_url = IsObjectStoreUrl(config.node.restore.from);
  if (restores_from_url) {
    RETURN_IF_ERROR(CheckStoreUrl("--restore-from", config.node.restore.from, sources));
  } else if (target.time || target.revision || backup.restore_cluster_id != 0) {
    return InvalidArgument(
        "--restore-to-time, --restore-to-revision and --restore-cluster-id need the URL of a "
        "continuous backup in --restore-from; add it, or remove them");
  }
  if (target.time && target.revision) {
    return InvalidArgument(
        "--restore-to-time and --restore-to-revision both choose a state; remove one");
  }
  // Set the URL here already, because --dry-run needs it and never opens the store.
  config.node.restore.backup_url = backup.url;
  config.node.restore.from_cluster_id = backup.restore_cluster_id;
  config.backup.options.url = backup.url;
  config.backup.options.restore_setting = HashRestoreSetting(config);
  config.backup.options.restores_automatically =
      config.node.restore.on_total_loss == OnTotalLoss::kRestore;
  if (backup.url.empty()) {
    if (config.node.restore.on_total_loss == OnTotalLoss::kRestore)
      return InvalidArgument("--bootstrap-on-total-loss=restore needs --backup-url; add it");
    if (backup.key_file.empty() || restores_from_url) return absl::OkStatus();
    return InvalidArgument(
        "--backup-key-file is set, but there is no backup without --backup-url; add it");
  }
  if (backup.key_file.empty()) {
    config.warnings.emplace_back(
        "the backup is not encrypted, so whoever can read it has all data and the rights of root; "
        "make a key with \"kvctl backup key\", and set --backup-key-file");
  }
  return CheckStoreUrl("--backup-url", backup.url, sources);
}

}  // namespace kv
