#include "server/config/backup.h"

#include "base/status.h"

namespace kv {
namespace {

constexpr std::string_view kBackupGroup = "Continuous backup";

// "10m ago" would mean another time after each restart.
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
  return status.ok() ? status : InvalidArgument(fmt::format("{}: {}", flag, Message(status)));
}

}  // namespace

Flags BackupFlags(Config& config) {
  using enum FlagStance;
  using enum FlagKind;
  backup::Options& options = config.node.backup;
  return {
      {"backup-url", kUsed, kValue,
       "where to back up all changes: s3://BUCKET/PREFIX or file:///PATH", kBackupGroup, "none",
       Into(config.backup.url)},
      ForSecurity({"backup-key-file", kUsed, kValue,
                   "keys that encrypt the backup; see kvctl backup key", kBackupGroup, "none",
                   Into(config.backup.key_file)}),
      {"backup-interval", kUsed, kValue, "a write is in the backup after this time", kBackupGroup,
       "10s", Into(options.interval, ReadDuration, absl::Milliseconds(100))},
      {"backup-retention", kUsed, kValue, "how far back a restore can go, at least", kBackupGroup,
       "7d", Into(options.retention, ReadLongDuration, absl::Seconds(1))},
      {"backup-verify-interval", kUsed, kValue,
       "how often a member restores the backup to verify it; 0s: never", kBackupGroup, "24h",
       Into(options.verify_interval, ReadLongDuration, absl::ZeroDuration())},
      {"restore-to-time", kUsed, kValue, "with --restore-from=URL: restore the state of this time",
       kBackupGroup, "the newest", Into(config.backup.restore_target.time, ReadRestoreTime)},
      {"restore-to-revision", kUsed, kValue, "with --restore-from=URL: restore this revision",
       kBackupGroup, "the newest",
       Into(config.backup.restore_target.revision, ReadRestoreRevision)},
      {"restore-cluster-id", kUsed, kValue, "with --restore-from=URL: the cluster to restore",
       kBackupGroup, "the only one", Into(config.backup.restore_cluster_id, ReadClusterId)},
  };
}

absl::Status CheckBackup(const ConfigSources& sources, Config& config) {
  const BackupConfig& backup = config.backup;
  const backup::Target& target = backup.restore_target;
  const bool restores = IsObjectStoreUrl(config.node.restore_from);
  if (restores) {
    RETURN_IF_ERROR(CheckStoreUrl("--restore-from", config.node.restore_from, sources));
  } else if (target.time || target.revision || backup.restore_cluster_id != 0) {
    return InvalidArgument(
        "--restore-to-time, --restore-to-revision and --restore-cluster-id need the URL of a "
        "continuous backup in --restore-from; add it, or remove them");
  }
  if (target.time && target.revision) {
    return InvalidArgument(
        "--restore-to-time and --restore-to-revision both choose a state; remove one");
  }
  if (backup.url.empty()) {
    if (backup.key_file.empty() || restores) return absl::OkStatus();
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
