// The command `kvctl revert`.
//
// It goes twice through the changes between the old revision and the latest one at its start: for
// the plan, and to write. So its memory does not depend on the number of keys.
#include "client/kvctl/revert.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <array>
#include <map>
#include <span>
#include <utility>
#include <vector>

#include "base/quoting.h"
#include "client/kvctl/commands.h"
#include "client/kvctl/key_changes.h"
#include "client/kvctl/requests.h"
#include "client/kvctl/store_queries.h"

namespace kv::kvctl {
namespace {

constexpr int64_t kPlanLinesMax = 20;  // Without --dry-run.
// Below the default limits of a transaction. etcd counts nested operations twice.
constexpr size_t kRevertKeysAtOnce = 64;
constexpr size_t kRevertBytesAtOnce = 512 << 10;

// What revert does with a key. With the last two, it leaves the key alone.
enum Action : size_t { kRestore, kReset, kDelete, kLeaseGone, kChangedMeanwhile, kActions };
constexpr std::array<const char*, kActions> kActionNames = {"restore", "reset", "delete",
                                                            "lease_gone", "changed_meanwhile"};

class Tally {
 public:
  int64_t& operator[](Action action) { return keys_[action]; }
  int64_t written() const { return keys_[kRestore] + keys_[kReset] + keys_[kDelete]; }
  int64_t left_alone() const { return keys_[kLeaseGone] + keys_[kChangedMeanwhile]; }

  JsonFields Fields() const {
    JsonFields fields;
    for (size_t action = 0; action < kActions; ++action)
      fields.emplace_back(kActionNames[action], keys_[action]);
    return fields;
  }

 private:
  std::array<int64_t, kActions> keys_ = {};
};

// Reverts one key, unless it has changed since the plan.
struct GuardedWrite {
  Action action;
  pb::TxnRequest txn;

  const std::string& key() const { return txn.compare(0).key(); }
};

class Revert {
 public:
  Revert(const Arguments& arguments, const Session& session, pb::RangeRequest range)
      : arguments_(arguments),
        session_(session),
        range_(std::move(range)),
        client_(session.Connect()),
        store_(client_.get(), session.call_options()) {}

  absl::Status Plan() {
    ASSIGN_OR_RETURN(latest_, store_.LatestRevision(range_.key()));
    if (range_.revision() > latest_) {
      return Refused(fmt::format("revision {} does not exist yet; the latest one is {}",
                                 range_.revision(), latest_));
    }
    RETURN_IF_ERROR(Visit([this](Action action, const KeyChange& change) {
      ++planned_[action];
      if (dry_run() || planned_.written() + planned_.left_alone() <= kPlanLinesMax)
        PrintStep(action, change);
      return absl::OkStatus();
    }));
    const int64_t unlisted =
        dry_run() ? 0 : planned_.written() + planned_.left_alone() - kPlanLinesMax;
    std::string text =
        unlisted > 0 ? fmt::format("... and {} more; --dry-run lists all\n", unlisted) : "";
    if (planned_.written() + planned_.left_alone() == 0) {
      text += fmt::format("Nothing {} differs from revision {}.\n", RangeInWords(arguments_),
                          range_.revision());
      if (range_.range_end().empty()) text += "For all keys that begin with it, add --prefix.\n";
    } else {
      text += fmt::format("Plan: restore {}, reset {}, delete {}.\n",
                          CountOfKeys(planned_[kRestore]), planned_[kReset], planned_[kDelete]);
    }
    PrintResult(arguments_, text,
                dry_run() || planned_.written() == 0 ? planned_.Fields() : JsonFields());
    if (planned_[kLeaseGone] > 0) {
      Warn(
          fmt::format("{} cannot be reverted, because the lease is gone; --without-lease writes "
                      "such keys without one",
                      CountOfKeys(planned_[kLeaseGone])));
    }
    return absl::OkStatus();
  }

  Outcome Run() {
    if (dry_run()) return kOk;
    if (planned_.written() == 0) return planned_.left_alone() == 0 ? kOk : kError;
    // The user may not know all newer writes in a range.
    const bool discards = !range_.range_end().empty() && planned_[kReset] + planned_[kDelete] > 0;
    if (discards || planned_.written() > kKeysWithoutQuestion) {
      RETURN_IF_ERROR(session_.Confirm(fmt::format("Revert {} {} to revision {}",
                                                   CountOfKeys(planned_.written()),
                                                   RangeInWords(arguments_), range_.revision())));
    }
    absl::Status status = Visit(std::bind_front(&Revert::Add, this));
    if (status.ok()) status = Send(waiting_);
    std::string text =
        fmt::format("Reverted {} to revision {}", CountOfKeys(done_.written()), range_.revision());
    if (done_.left_alone() > 0)
      text += fmt::format(", and left {} alone", CountOfKeys(done_.left_alone()));
    PrintResult(arguments_, text + ".\n", done_.Fields());
    if (done_.written() > 0) PrintUndo(session_, arguments_, latest_);
    if (!status.ok()) return Fail(kError, Text(status) + "; the revert is incomplete");
    return done_.left_alone() == 0 ? kOk : kError;
  }

 private:
  bool dry_run() const { return arguments_.Bool("dry-run"); }

  absl::Status Visit(absl::FunctionRef<absl::Status(Action, const KeyChange&)> visit) {
    const absl::Status status = VisitChanges(
        client_.get(), session_.call_options(), range_, range_.revision(), latest_,
        [&](const KeyChange& change) -> absl::Status {
          const auto& [old, now] = change;
          if (old == nullptr) return visit(kDelete, change);
          if (now != nullptr && now->value() == old->value() && now->lease() == old->lease())
            return absl::OkStatus();
          ASSIGN_OR_RETURN(const bool lives, LeaseLives(old->lease()));
          if (!lives && !arguments_.Bool("without-lease")) return visit(kLeaseGone, change);
          if (!lives && now != nullptr && now->value() == old->value() && now->lease() == 0)
            return absl::OkStatus();
          return visit(now == nullptr ? kRestore : kReset, change);
        });
    return IsCompactedError(status) ? CompactedAway() : status;
  }

  absl::StatusOr<bool> LeaseLives(int64_t lease) {
    if (!leases_.contains(lease)) {
      ASSIGN_OR_RETURN(const StoreQueries::Ttls found, store_.Leases({lease}));
      leases_[lease] = !found.empty();
    }
    return leases_[lease];
  }

  absl::Status CompactedAway() const {
    const absl::StatusOr<int64_t> oldest = store_.CompactedRevision(range_.key());
    const bool has_prefix = arguments_.rest.size() == 1 && !arguments_.Bool("from-key");
    return Refused(fmt::format(
        "compaction has removed revision {0}{1}. A continuous backup may still have it:\n"
        "  kvctl backup export URL --to-revision {0}{2} > keys.jsonl\n"
        "{3}`kvctl import keys.jsonl` then overwrites the keys in that file.",
        range_.revision(), oldest.ok() ? fmt::format("; the oldest one left is {}", *oldest) : "",
        has_prefix ? " --prefix=" + ShellQuoted(arguments_.rest[0]) : "",
        arguments_.Bool("prefix")
            ? ""
            : "The file may have other keys too; remove their lines first.\n"));
  }

  void PrintStep(Action action, const KeyChange& change) const {
    const std::string key = GoQuoted(change.key());
    PrintResult(
        arguments_,
        action == kLeaseGone
            ? fmt::format("skip    {}: its lease {:016x} is gone\n", key, change.before->lease())
            : fmt::format("{:7} {}\n", kActionNames[action], key),
        dry_run() ? JsonFields{{"action", kActionNames[action]}, {"key", Base64(change.key())}}
                  : JsonFields());
  }

  absl::Status Add(Action action, const KeyChange& change) {
    if (action == kLeaseGone) {
      ++done_[action];
      return absl::OkStatus();
    }
    GuardedWrite& write = waiting_.emplace_back(GuardedWrite{.action = action, .txn = {}});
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
      if (leases_.at(change.before->lease())) put.set_lease(change.before->lease());
    }
    waiting_bytes_ += write.txn.ByteSizeLong();
    if (waiting_.size() < kRevertKeysAtOnce && waiting_bytes_ < kRevertBytesAtOnce)
      return absl::OkStatus();
    waiting_bytes_ = 0;
    return Send(std::exchange(waiting_, {}));
  }

  // Each write is a nested transaction, so that a changed key does not stop the others.
  absl::Status Send(std::span<const GuardedWrite> writes) {
    if (writes.empty()) return absl::OkStatus();
    pb::TxnRequest request;
    for (const GuardedWrite& write : writes)
      *request.add_success()->mutable_request_txn() = write.txn;
    const auto answer = client_->CallAndWait(client::kTxn, request, session_.call_options());
    const absl::Status& status = answer.status;
    // The transaction exceeds a limit, or one of its leases has just expired.
    if (writes.size() > 1 && answer.fate == client::Fate::kNotDone &&
        (absl::IsInvalidArgument(status) || absl::IsResourceExhausted(status) ||
         absl::IsNotFound(status))) {
      RETURN_IF_ERROR(Send(writes.first(writes.size() / 2)));
      return Send(writes.subspan(writes.size() / 2));
    }
    if (absl::IsNotFound(status)) {
      LeaveAlone(writes[0], kLeaseGone, "its lease is gone");
      return absl::OkStatus();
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
        LeaveAlone(write, kChangedMeanwhile, "it has changed meanwhile");
      }
    }
    return absl::OkStatus();
  }

  void LeaveAlone(const GuardedWrite& write, Action action, std::string_view why) {
    ++done_[action];
    Warn(fmt::format("left {} alone, because {}", GoQuoted(write.key()), why));
  }

  const Arguments& arguments_;
  const Session& session_;
  const pb::RangeRequest range_;  // With the old revision.
  const std::unique_ptr<client::Client> client_;
  const StoreQueries store_;
  int64_t latest_ = 0;
  std::map<int64_t, bool> leases_ = {{0, true}};  // Whether each exists. 0 means "no lease".
  Tally planned_;
  Tally done_;
  std::vector<GuardedWrite> waiting_;
  size_t waiting_bytes_ = 0;
};

Outcome RevertKeys(const Arguments& arguments) {
  if (arguments.rest.empty() || arguments.rest.size() > 2) {
    return Refused("revert needs a key, and optionally a range_end");
  }
  if (arguments.Int("rev") <= 0) {
    return Refused(
        "revert needs --rev with a revision of 1 or more; `kvctl history KEY` shows revisions");
  }
  ASSIGN_OR_RETURN(pb::RangeRequest range, KeysFrom(arguments));
  range.set_revision(arguments.Int("rev"));
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kJson}));
  Revert revert(arguments, session, std::move(range));
  RETURN_IF_ERROR(AsGeneralError(revert.Plan()));
  return revert.Run();
}

}  // namespace

void PrintUndo(const Session& session, const Arguments& arguments, int64_t revision) {
  if (!Interactive() || session.style().format != Format::kSimple) return;
  Print(fmt::format("To undo: {} revert --rev {} {}\n", session.command_line(), revision,
                    RangeAsArguments(arguments)));
}

Command RevertCommand() {
  return {
      .name = "revert",
      .group = "Keys and values",
      .summary = "Undoes deletions and changes: makes keys what they were at a revision",
      .arguments = "<key> [range_end]",
      .text =
          "Restores deleted keys, resets changed ones, and deletes newer ones. These are new\n"
          "writes, in several transactions. A key that changes meanwhile is left alone, and\n"
          "so is a key whose lease is gone. Then the exit code is 1.\n\n"
          "If standard input and output are terminals, the plan needs a yes when it has more\n"
          "than 100 keys, or resets or deletes keys of a range. To read the whole plan\n"
          "first, use --dry-run.\n\n"
          "To undo a deletion, find its revision with `kvctl history KEY`, and revert to the\n"
          "revision before it.\n\n"
          "Examples:\n"
          "  kvctl revert greeting --rev 1000\n"
          "  kvctl revert /config/ --prefix --rev 1000 --dry-run",
      .flags = WithRangeFlags(
          {{.name = "rev", .type = FlagType::kInt, .help = "the revision to go back to (required)"},
           {.name = "dry-run", .help = "only show the plan, with all keys"},
           {.name = "without-lease",
            .help = "if a key's lease is gone, write the key without one"}}),
      .run = RevertKeys,
      .suggested_for = {"undo", "undelete", "rollback"}};
}

}  // namespace kv::kvctl
