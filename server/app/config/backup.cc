// Defines and validates the flags for continuous backup and restore.
#include "base/sha256.h"
#include "base/status.h"
#include "server/app/config/flags.h"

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
                     : InvalidArgument("must be a cluster ID from \"kvctl backup list\"");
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
       "location of the continuous backup: s3://BUCKET/PREFIX or file:///PATH", "none",
       kBackupGroup},
      ForSecurity({"backup-key-file", Into(config.backup.key_file),
                   "file with the backup encryption keys (see \"kvctl backup key\"), or \"none\" "
                   "for an unencrypted backup",
                   "required with --backup-url", kBackupGroup}),
      {"backup-interval", Into(options.interval, ReadDuration, absl::Milliseconds(100)),
       "how often new writes are uploaded to the backup", "10s", kBackupGroup},
      {"backup-retention", Into(options.retention, ReadLongDuration, absl::Seconds(1)),
       "minimum time that the backup retains history for point-in-time recovery", "7d",
       kBackupGroup},
      {"backup-verify-interval",
       Into(options.verify_interval, ReadLongDuration, absl::ZeroDuration()),
       "how often to verify the backup with a test restore; 0s disables verification", "24h",
       kBackupGroup},
      {"restore-to-time", Into(config.backup.restore_target.time, ReadRestoreTime),
       "point in time to restore (RFC 3339); requires --restore-from=URL", "the latest",
       kBackupGroup},
      {"restore-to-revision", Into(config.backup.restore_target.revision, ReadRestoreRevision),
       "revision to restore; requires --restore-from=URL", "the latest", kBackupGroup},
      {"restore-cluster-id", Into(config.backup.restore_cluster_id, ReadClusterId),
       "ID of the cluster to restore; requires --restore-from=URL",
       "the only cluster in the backup", kBackupGroup},
  };
}

absl::Status CheckBackup(const ConfigSources& sources, Config& config) {
  BackupConfig& backup = config.backup;
  const bool has_key_choice = !backup.key_file.empty();
  if (backup.key_file == backup::kNoKeyFile) backup.key_file.clear();
  const backup::Target& target = backup.restore_target;
  const bool restores_from_url = IsObjectStoreUrl(config.node.restore.from);
  if (restores_from_url) {
    RETURN_IF_ERROR(CheckStoreUrl("--restore-from", config.node.restore.from, sources));
  } else if (target.time || target.revision || backup.restore_cluster_id != 0) {
    return InvalidArgument(
        "--restore-to-time, --restore-to-revision and --restore-cluster-id require --restore-from "
        "with the URL of a continuous backup");
  }
  if (target.time && target.revision) {
    return InvalidArgument(
        "--restore-to-time and --restore-to-revision are mutually exclusive; remove one");
  }
  // Set the URL here already, because --dry-run needs it and never opens the store.
  config.node.restore.backup_url = backup.url;
  config.node.restore.from_cluster_id = backup.restore_cluster_id;
  config.backup.options.url = backup.url;
  config.backup.options.restore_setting = HashRestoreSetting(config);
  config.backup.options.restores_automatically =
      config.node.restore.on_total_loss == OnTotalLoss::kRestore;
  if (backup.url.empty()) {
    if (config.node.restore.on_total_loss == OnTotalLoss::kRestore) {
      return InvalidArgument("--bootstrap-on-total-loss=restore requires --backup-url");
    }
    if (backup.key_file.empty() || restores_from_url) return absl::OkStatus();
    return InvalidArgument(
        "--backup-key-file requires --backup-url; without it, nothing is backed up");
  }
  RETURN_IF_ERROR(CheckStoreUrl("--backup-url", backup.url, sources));
  if (backup.key_file.empty()) {
    config.warnings.emplace_back(
        "the backup is not encrypted, so anyone who can read it gets all data and root access");
  }
  if (has_key_choice) return absl::OkStatus();
  return InvalidArgument(
      "--backup-url requires --backup-key-file, because anyone who can read an unencrypted backup "
      "gets all data and root access. Generate a key with \"kvctl backup key\", or set "
      "--backup-key-file={} to back up without encryption",
      backup::kNoKeyFile);
}

}  // namespace kv
