// The command `kvctl revert`.
//
// The changes since the target revision are read twice, once to plan and once to write, so memory
// use does not depend on the number of keys. With --from-backup, the old values come from a backup
// that is restored into a scratch directory.
#include <fmt/format.h>

#include <array>
#include <map>
#include <span>
#include <utility>
#include <vector>

#include "absl/time/clock.h"
#include "base/quoting.h"
#include "client/cpp/admin_methods.h"
#include "client/cpp/backend.h"
#include "client/kvctl/backup/commands.h"
#include "client/kvctl/backup/replay_job.h"
#include "client/kvctl/cli/signals.h"
#include "client/kvctl/remote/key_changes.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/single_key.h"
#include "client/kvctl/remote/store_queries.h"
#include "client/kvctl/remote/undo.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {
namespace {

constexpr int64_t kPlanLinesMax = 20;  // The plan lists this many keys, or all with --dry-run.
// The limits of one transaction, chosen to stay within the default request limits of kvd and etcd.
constexpr size_t kRevertKeysAtOnce = 64;
constexpr size_t kRevertBytesAtOnce = 512 << 10;
constexpr absl::Duration kRateLimitRetryDelay = absl::Milliseconds(100);

// What revert does with a key. kRestore recreates a deleted key, kReset gives a changed key its old
// value, and kDelete removes a key that didn't exist then. The others are reasons to skip the
// key.
enum Action : size_t {
  kRestore,
  kReset,
  kDelete,
  kLeaseGone,
  kChangedMeanwhile,
  kTooLarge,
  kActions
};
constexpr std::array<const char*, kActions> kActionNames = {
    "restore", "reset", "delete", "lease_gone", "changed_meanwhile", "too_large"};

// Counts keys by action.
class Tally {
 public:
  int64_t& operator[](Action action) { return keys_[action]; }
  int64_t written() const { return keys_[kRestore] + keys_[kReset] + keys_[kDelete]; }
  int64_t left_alone() const {
    return keys_[kLeaseGone] + keys_[kChangedMeanwhile] + keys_[kTooLarge];
  }
  int64_t total() const { return written() + left_alone(); }

  JsonFields Fields() const {
    JsonFields fields;
    for (size_t action = 0; action < kActions; ++action) {
      if (action == kTooLarge && keys_[action] == 0) continue;  // A plan can't know this number.
      fields.emplace_back(kActionNames[action], keys_[action]);
    }
    return fields;
  }

 private:
  std::array<int64_t, kActions> keys_ = {};
};

// A transaction that reverts one key, unless the key has changed since the revert began.
struct GuardedWrite {
  Action action;
  pb::TxnRequest txn;

  const std::string& key() const { return txn.compare(0).key(); }
};

// How much of one quota the revert would consume, on top of the current usage. The byte limit never
// rejects a deletion, so `peak_bytes` is the total as of the last put.
struct QuotaNeed {
  kvd::v1::QuotaStatus use;
  int64_t bytes = 0;
  int64_t keys = 0;
  int64_t peak_bytes = 0;
  int64_t peak_keys = 0;

  // Accounts for one key. Keys must be added in the order in which they will be written.
  void Add(Action action, const KeyChange& change) {
    if (!change.key().starts_with(use.quota().prefix()) || action == kLeaseGone) return;
    bytes += VersionBytes(change.key(), action == kDelete ? 0 : change.before->value().size());
    if (action != kReset) keys += action == kDelete ? -1 : 1;
    if (action != kDelete) peak_bytes = bytes;
  }
  // The server checks the key limit only after a whole transaction, so sample the peak here.
  void EndTransaction() { peak_keys = std::max(peak_keys, keys); }

  // Returns the `kvctl quota set` flags that would make room for the revert, or "" if it fits.
  std::string HigherLimits() const {
    const auto flag = [](std::string_view name, int64_t used, int64_t more, int64_t limit) {
      const bool exceeds = limit > 0 && more > 0 && used + more > limit;
      return exceeds ? fmt::format(" --{}={}", name, used + more) : "";
    };
    return flag("bytes", use.bytes(), peak_bytes, use.quota().bytes()) +
           flag("keys", use.keys(), std::max(peak_keys, keys), use.quota().keys());
  }
};

struct RevertArguments : RangeArguments, ScratchArguments {
  std::optional<int64_t> rev = Bind(&rev, "rev", "revision to revert to");
  bool dry_run = Bind(&dry_run, "dry-run", "print the full plan without changing anything");
  bool without_lease = Bind(&without_lease, "without-lease",
                            "restore a key without a lease if its lease no longer exists");
  bool only_missing = Bind(&only_missing, "only-missing",
                           "only restore deleted keys; leave existing keys unchanged");
  std::optional<std::string> from_backup =
      Bind(&from_backup, "from-backup", "URL of a continuous backup ('' for $KVD_BACKUP_URL)");
};

class Revert {
 public:
  Revert(const RevertArguments& arguments, const Session& session, pb::RangeRequest range)
      : arguments_(arguments),
        session_(session),
        range_(std::move(range)),
        store_(session.rpc(), session.call_options()) {}

  Outcome Run() {
    RETURN_IF_ERROR(AsGeneralError(Plan()));
    return Write();
  }

  Outcome RunFromBackup() {
    // Get the cluster ID. This also catches a wrong address or password before the long download.
    pb::RangeRequest probe = client::RequestFor({range_.key()});
    probe.set_count_only(true);
    const auto answer = session_.Call(client::kRange, probe);
    RETURN_IF_ERROR(StatusOf(answer));
    const uint64_t cluster = answer.response.header().cluster_id();
    const auto run = [&](ReplayJob& job) -> Outcome {
      if (arguments_.rev) job.options.target.revision = range_.revision();
      const uint64_t origin = job.planner.repository().cluster_id();
      if (!IsSameCluster(origin, cluster) && !arguments_.cluster_id) {
        foreign_cluster_id_ = origin;
        Warn(fmt::format(
            "the backup belongs to cluster {:x}, but kvctl is connected to cluster {:x}", origin,
            cluster));
      }
      Outcome outcome =
          WithScratchState(job, arguments_.scratch_dir, [this](backup::Replay& replay) {
            backup_ = &replay.store();
            range_.set_revision(replay.plan().end.revision);
            return Run();
          });
      // If this cluster's own backup doesn't cover the target, the target may predate a restore, so
      // add a hint about that to the error.
      if (!IsSameCluster(origin, cluster) || !backup::kNotCoveredTag.IsOn(outcome.status())) {
        return outcome;
      }
      return MakeStatus(
          outcome.status().code(),
          "{}. This backup belongs to cluster {:x}; to reach a state from before a restore, set "
          "--cluster-id to the earlier cluster (see `kvctl backup list`)",
          Text(outcome.status()), origin);
    };
    // RunReplayJob expects the URL as the positional argument, and uses $KVD_BACKUP_URL if there is
    // none. `path` is the name that it shows in error messages.
    ReplayArguments with_url = arguments_;
    with_url.rest = {arguments_.from_backup.value_or("")};
    std::erase(with_url.rest, "");
    with_url.path = "--from-backup";
    return RunReplayJob("Reading", run, with_url, cluster);
  }

 private:
  absl::Status Plan() {
    ASSIGN_OR_RETURN(latest_revision_, store_.LatestRevision(range_.key()));
    if (backup_ == nullptr && range_.revision() > latest_revision_) {
      return InvalidArgument("revision {} does not exist yet; the latest revision is {}",
                             range_.revision(), latest_revision_);
    }
    // Check the plan against the quotas. If they can't be listed, carry on without them: etcd has
    // none, and kvd enforces them on each write anyway.
    const auto listed = session_.Call(client::kQuotaList, {});
    std::vector<QuotaNeed> needs;
    for (const auto& use : listed.response.quotas()) needs.push_back({.use = use});
    RETURN_IF_ERROR(Visit([&](Action action, const KeyChange& change) {
      ++planned_[action];
      for (QuotaNeed& need : needs) {
        need.Add(action, change);
        if (planned_.written() % int64_t{kRevertKeysAtOnce} == 0) need.EndTransaction();
      }
      if (arguments_.dry_run || planned_.total() <= kPlanLinesMax) PrintStep(action, change);
      return absl::OkStatus();
    }));
    const int64_t unlisted = arguments_.dry_run ? 0 : planned_.total() - kPlanLinesMax;
    std::string text =
        unlisted > 0 ? fmt::format("... and {} more; use --dry-run to list them all\n", unlisted)
                     : "";
    if (planned_.total() == 0) {
      text += fmt::format("Nothing {} {} revision {}.\n", DescribeKeyRange(arguments_),
                          arguments_.only_missing ? "has been deleted since" : "differs from",
                          range_.revision());
      if (range_.range_end().empty()) {
        text += "To include all keys with this prefix, add --prefix.\n";
      }
    } else {
      text += fmt::format("Plan: restore {}, reset {}, delete {}.\n",
                          CountOfKeys(planned_[kRestore]), planned_[kReset], planned_[kDelete]);
    }
    PrintResult(arguments_, text,
                arguments_.dry_run || planned_.written() == 0 ? planned_.Fields() : JsonFields());
    if (planned_[kLeaseGone] > 0) {
      Warn(
          fmt::format("{} cannot be reverted because the lease no longer exists; use "
                      "--without-lease to restore such keys without a lease",
                      CountOfKeys(planned_[kLeaseGone])));
    }
    std::string steps;
    for (const QuotaNeed& need : needs) {
      const std::string flags = need.HigherLimits();
      if (flags.empty()) continue;
      steps += fmt::format("\n  {} {}{}",
                           need.use.declared() ? "in the members' `quotas` setting:"
                                               : session_.command_line() + " quota set",
                           ShellQuoted(need.use.quota().prefix()), flags);
    }
    if (steps.empty()) return absl::OkStatus();
    return FailedPrecondition(
        "the plan exceeds a quota, so nothing was changed.{} As root, raise the quota to at least "
        "these limits, then run the command again:{}",
        CompactionWarning(), steps);
  }

  // Returns a warning not to compact. Compaction is the usual remedy for a full quota or store, but
  // it would destroy the old values that the revert needs, unless those come from a backup.
  const char* CompactionWarning() const {
    return backup_ != nullptr ? ""
                              : " Do not compact the history, because it holds the old values.";
  }

  Outcome Write() {
    if (arguments_.dry_run) return kOk;
    if (planned_.written() == 0) return planned_.left_alone() == 0 ? kOk : kError;
    if (foreign_cluster_id_ != 0 && planned_[kReset] + planned_[kDelete] > 0) {
      return Fail(kError,
                  fmt::format("nothing was changed, because a backup from another cluster would "
                              "overwrite or delete keys; to proceed anyway, add --cluster-id={:x}",
                              foreign_cluster_id_));
    }
    // Ask before overwriting or deleting keys in a range, which may hold more than the user
    // expects. Also ask if the plan is large, or if the backup is from another cluster.
    const bool discards = !range_.range_end().empty() && planned_[kReset] + planned_[kDelete] > 0;
    if (discards || foreign_cluster_id_ != 0 || planned_.written() > kConfirmationThreshold) {
      RETURN_IF_ERROR(session_.Confirm(
          fmt::format("Revert {} {} to revision {}", CountOfKeys(planned_.written()),
                      DescribeKeyRange(arguments_), range_.revision())));
    }
    absl::Status status = Visit(std::bind_front(&Revert::Add, this));
    if (status.ok()) status = Send(batch_);
    std::string text =
        fmt::format("Reverted {} to revision {}", CountOfKeys(done_.written()), range_.revision());
    if (done_.left_alone() > 0) {
      text += fmt::format(" and skipped {}", CountOfKeys(done_.left_alone()));
    }
    PrintResult(arguments_, text + ".\n", done_.Fields());
    if (done_.written() > 0) PrintUndo(session_, arguments_, latest_revision_);
    if (status.ok()) return done_.left_alone() == 0 ? kOk : kError;
    return Fail(ExitCodeOf(status),
                fmt::format("{}; the revert is incomplete.{}", Text(status), CompactionWarning()));
  }

  // Visits the keys that may have changed. When reverting from a backup, that means all keys,
  // because the backup may come from another cluster, where the same revision has different data.
  absl::Status VisitKeys(absl::FunctionRef<absl::Status(const KeyChange&)> visit) {
    if (backup_ == nullptr) {
      const absl::Status status = VisitChanges(session_.rpc(), session_.call_options(), range_,
                                               range_.revision(), latest_revision_, visit);
      return kvd::IsCompacted(status) ? CompactedAway() : status;
    }
    const View view = backup_->Latest();
    KeyIterator iterator = view.NewIterator(KeyRange::FromRequest(range_.key(), range_.range_end()),
                                            Direction::kAscending);
    mvccpb::KeyValue pair;
    const auto next_old = [&]() -> absl::StatusOr<const mvccpb::KeyValue*> {
      const bool found = iterator.Next() && iterator.ReadValue();
      RETURN_IF_ERROR(iterator.status());
      if (found) FillKeyValue(iterator.key(), iterator.record(), pair);
      return found ? &pair : nullptr;
    };
    pb::RangeRequest now = range_;
    now.set_revision(latest_revision_);
    now.set_keys_only(arguments_.only_missing);
    Pages pages(session_.rpc(), now, session_.call_options());
    const absl::Status status = VisitBothSides(next_old, [&pages] { return pages.Next(); }, visit);
    return kvd::IsCompacted(status)
               ? InvalidArgument(
                     "the history was compacted during the revert; run the command again")
               : status;
  }

  // Calls `visit` for each key that differs from its old state, with the action that it needs.
  absl::Status Visit(absl::FunctionRef<absl::Status(Action, const KeyChange&)> visit) {
    return VisitKeys([&](const KeyChange& change) -> absl::Status {
      if (Interrupted()) return absl::CancelledError("interrupted");
      const auto& [old, now] = change;
      if (now != nullptr && arguments_.only_missing) return absl::OkStatus();
      if (old == nullptr) return visit(kDelete, change);
      if (now != nullptr && now->value() == old->value() && now->lease() == old->lease()) {
        return absl::OkStatus();
      }
      ASSIGN_OR_RETURN(const bool lease_exists, LeaseExists(old->lease()));
      if (!lease_exists && !arguments_.without_lease) return visit(kLeaseGone, change);
      // With --without-lease, a key that has the old value and no lease is already reverted.
      if (!lease_exists && now != nullptr && now->value() == old->value() && now->lease() == 0) {
        return absl::OkStatus();
      }
      return visit(now == nullptr ? kRestore : kReset, change);
    });
  }

  absl::StatusOr<bool> LeaseExists(int64_t lease) {
    if (!lease_exists_.contains(lease)) {
      ASSIGN_OR_RETURN(const StoreQueries::Ttls found, store_.Leases({lease}));
      lease_exists_[lease] = !found.empty();
    }
    return lease_exists_[lease];
  }

  absl::Status CompactedAway() const {
    const absl::StatusOr<int64_t> oldest = store_.CompactedRevision(range_.key());
    std::string flags = arguments_.only_missing ? " --only-missing" : "";
    if (arguments_.without_lease) flags += " --without-lease";
    if (arguments_.dry_run) flags += " --dry-run";
    return InvalidArgument(
        "revision {0} has been compacted{1}. A continuous backup may still have it:\n"
        "  {2} revert --from-backup URL --key-file FILE --rev {0}{3} {4}",
        range_.revision(),
        oldest.ok() ? fmt::format("; the oldest available revision is {}", *oldest) : "",
        session_.command_line(), flags, RangeAsArguments(arguments_));
  }

  void PrintStep(Action action, const KeyChange& change) const {
    const std::string key = GoQuoted(change.key());
    PrintResult(arguments_,
                action == kLeaseGone
                    ? fmt::format("skip    {}: its lease {:016x} no longer exists\n", key,
                                  change.before->lease())
                    : fmt::format("{:7} {}\n", kActionNames[action], key),
                arguments_.dry_run
                    ? JsonFields{{"action", kActionNames[action]}, {"key", Base64(change.key())}}
                    : JsonFields());
  }

  absl::Status Add(Action action, const KeyChange& change) {
    if (action == kLeaseGone) {
      ++done_[action];
      return absl::OkStatus();
    }
    GuardedWrite& write = batch_.emplace_back(GuardedWrite{.action = action, .txn = {}});
    pb::Compare& unchanged = *write.txn.add_compare();
    unchanged.set_key(change.key());
    unchanged.set_target(pb::Compare::MOD);
    unchanged.set_mod_revision(change.after == nullptr ? 0 : change.after->mod_revision());
    if (action == kDelete) {
      write.txn.add_success()->mutable_request_delete_range()->set_key(change.key());
    } else {
      pb::PutRequest& put = *write.txn.add_success()->mutable_request_put();
      put.set_key(change.key());
      put.set_value(change.before->value());
      if (lease_exists_.at(change.before->lease())) put.set_lease(change.before->lease());
    }
    batch_bytes_ += write.txn.ByteSizeLong();
    if (batch_.size() < kRevertKeysAtOnce && batch_bytes_ < kRevertBytesAtOnce) {
      return absl::OkStatus();
    }
    batch_bytes_ = 0;
    return Send(std::exchange(batch_, {}));
  }

  // Sends `writes` as nested transactions, so that one failed compare does not stop the others.
  absl::Status Send(std::span<const GuardedWrite> writes) {
    if (writes.empty()) return absl::OkStatus();
    pb::TxnRequest request;
    for (const GuardedWrite& write : writes) {
      *request.add_success()->mutable_request_txn() = write.txn;
    }
    client::CallResult<pb::TxnResponse> answer;
    const absl::Status& status = answer.status;
    do {
      answer = session_.Call(client::kTxn, request);
      if (IsRateLimited(status)) absl::SleepFor(kRateLimitRetryDelay);
    } while (IsRateLimited(status) && writes.size() == 1 && !Interrupted());
    // If the batch exceeds a limit or a lease has just expired, retry each half separately.
    if (writes.size() > 1 && answer.outcome == client::WriteOutcome::kNotDone &&
        (absl::IsInvalidArgument(status) || absl::IsResourceExhausted(status) ||
         absl::IsNotFound(status))) {
      RETURN_IF_ERROR(Send(writes.first(writes.size() / 2)));
      return Send(writes.subspan(writes.size() / 2));
    }
    // NotFound means that a lease is gone. Larger batches were split above, so there is one write.
    if (absl::IsNotFound(status)) {
      LeaveAlone(writes[0], kLeaseGone, "its lease no longer exists");
      return absl::OkStatus();
    }
    if (IsTooLarge(status)) {
      LeaveAlone(writes[0], kTooLarge,
                 "its old value is too large for a conditional write, so it could overwrite a "
                 "concurrent change; raise the members' --max-request-bytes and run the command "
                 "again, or write the value yourself");
      return absl::OkStatus();
    }
    if (absl::IsResourceExhausted(status) && answer.outcome == client::WriteOutcome::kNotDone) {
      return FailedPrecondition(
          "the next write was rejected ({}); run the command again once it fits", Text(status));
    }
    RETURN_IF_ERROR(StatusOf(answer));
    if (answer.response.responses_size() != std::ssize(writes)) {
      return absl::UnknownError("the server's response to a transaction is incomplete");
    }
    int i = 0;
    for (const GuardedWrite& write : writes) {
      if (answer.response.responses(i++).response_txn().succeeded()) {
        ++done_[write.action];
      } else {
        LeaveAlone(write, kChangedMeanwhile, "it was modified concurrently");
      }
    }
    return absl::OkStatus();
  }

  static bool IsTooLarge(const absl::Status& status) {
    return Message(status) == api::Error::kRequestTooLarge.text;
  }

  void LeaveAlone(const GuardedWrite& write, Action action, std::string_view why) {
    ++done_[action];
    Warn(fmt::format("skipped {} because {}", GoQuoted(write.key()), why));
  }

  const RevertArguments& arguments_;
  const Session& session_;
  pb::RangeRequest range_;  // The keys to revert. Its `revision` is the one to go back to.
  const StoreQueries store_;
  const KvStore* backup_ = nullptr;  // The old state, or null if it is read from the cluster.
  // The backup's cluster ID, if the backup is from another cluster and the user has not confirmed
  // that with --cluster-id. Otherwise 0.
  uint64_t foreign_cluster_id_ = 0;
  int64_t latest_revision_ = 0;
  std::map<int64_t, bool> lease_exists_ = {{0, true}};  // A cache by lease ID. 0 is "no lease".
  Tally planned_;
  Tally done_;
  std::vector<GuardedWrite> batch_;
  size_t batch_bytes_ = 0;
};

Outcome RevertKeys(const RevertArguments& arguments) {
  const bool from_backup = arguments.from_backup.has_value();
  // This empty instance only serves to list the flags that apply to backups.
  const ScratchArguments backup;
  for (const Flag& flag : backup.flags) {
    if (from_backup || !arguments.Given(flag.field)) continue;
    return InvalidArgument("--{} requires --from-backup", flag.name);
  }
  const bool has_target = arguments.to_time || arguments.to_revision;
  if (from_backup && has_target == arguments.rev.has_value()) {
    return InvalidArgument(
        "--from-backup requires exactly one of --rev, --to-revision and --to-time; `kvctl backup "
        "history` shows revisions and times");
  }
  if (!has_target && arguments.rev.value_or(0) <= 0) {
    return InvalidArgument(
        "revert requires --rev with a revision of 1 or more; `kvctl history KEY` shows revisions");
  }
  ASSIGN_OR_RETURN(pb::RangeRequest range, KeysFrom(arguments));
  range.set_revision(arguments.rev.value_or(0));
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  WarnOfPattern(session, {range.key(), range.range_end()});
  Revert revert(arguments, session, std::move(range));
  return from_backup ? revert.RunFromBackup() : revert.Run();
}

}  // namespace

Command RevertCommand() {
  return {.name = "revert",
          .summary = "Revert keys to their state at an earlier revision",
          .arguments = "<key> [range_end]",
          .text =
              "Restores deleted keys, resets modified keys and deletes keys created since the\n"
              "revision, using ordinary writes in several transactions. If a key is modified\n"
              "concurrently, its lease no longer exists, or its old value is too large for a\n"
              "conditional write, kvctl skips it and exits with code 1.\n\n"
              "In a terminal, kvctl asks for confirmation before it changes more than 100 keys,\n"
              "and before it resets or deletes keys in a range. Use --dry-run to review all the\n"
              "changes first.\n\n"
              "To undo a deletion, find its revision with `kvctl history KEY` and revert to the\n"
              "revision before it. Add --only-missing to keep everything written since.\n\n"
              "If the revision has been compacted, use --from-backup to read the old keys from a\n"
              "continuous backup. Find the revision with `kvctl backup history`, or use --to-time\n"
              "instead of --rev.\n\n"
              "Examples:\n"
              "  kvctl revert greeting --rev 1000\n"
              "  kvctl revert /config/ --prefix --rev 1000 --dry-run\n"
              "  kvctl revert /config/ --prefix --rev 1000 --only-missing --from-backup s3://b/p",
          .run = WithUsageCheck(RevertKeys),
          .suggested_for = {"undo", "undelete", "rollback"}};
}

}  // namespace kv::kvctl
