#include "client/kvctl/keys/import_tree.h"

#include <fmt/format.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>
#include <span>
#include <vector>

#include "absl/strings/str_replace.h"
#include "absl/time/clock.h"
#include "client/kvctl/cli/signals.h"
#include "client/kvctl/keys/bulk_writes.h"
#include "client/kvctl/output/config_tree.h"
#include "client/kvctl/output/go_text.h"
#include "client/kvctl/output/readable.h"
#include "client/kvctl/remote/key_changes.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/requests.h"

namespace kv::kvctl {
namespace {

constexpr size_t kListedChangesMax = 20;  // --dry-run lists all.
// The parts of a tree that needs several transactions stay within the default limits.
constexpr size_t kKeysPerTreePart = 128;
constexpr size_t kBytesPerTreePart = 1 << 20;
// The server limits the keys that a transaction compares, and their bytes.
constexpr size_t kRangeGuardKeysMax = 50'000;
constexpr size_t kRangeGuardBytesMax = 16 << 20;
constexpr absl::Duration kTreeRetryDelay = absl::Milliseconds(100);

struct TreeChange {
  enum Kind : size_t { kAdded, kChanged, kRemoved, kKinds };

  Kind kind() const {
    if (wanted == nullptr) return kRemoved;
    return mod_revision == 0 ? kAdded : kChanged;
  }
  size_t bytes() const { return 2 * key.size() + (wanted == nullptr ? 0 : wanted->text.size()); }

  std::string key;
  const ConfigValue* wanted = nullptr;
  int64_t mod_revision = 0;  // When the change was planned.
  bool has_lease = false;
  std::string old_value = {};  // Only for --dry-run.
};
using TreeChanges = std::span<const TreeChange>;

pb::Compare KeyIsAt(const std::string& key, int64_t mod_revision) {
  pb::Compare guard;
  guard.set_key(key);
  guard.set_target(pb::Compare::MOD);
  guard.set_mod_revision(mod_revision);
  return guard;
}

// Holds unless a key in the range is written after `revision`. It can't notice a deletion.
pb::Compare RangeIsAt(const kvd::KeyRange& range, int64_t revision) {
  pb::Compare guard;
  guard.set_key(range.begin);
  guard.set_range_end(range.end);
  guard.set_target(pb::Compare::MOD);
  guard.set_result(pb::Compare::LESS);
  guard.set_mod_revision(revision + 1);
  return guard;
}

// Returns a transaction that makes all the changes, unless one of their keys has changed or one of
// `guards` fails.
pb::TxnRequest GuardedTxn(TreeChanges changes, std::span<const pb::Compare> guards = {}) {
  pb::TxnRequest txn;
  for (const TreeChange& change : changes) {
    *txn.add_compare() = KeyIsAt(change.key, change.mod_revision);
    if (change.wanted == nullptr) {
      txn.add_success()->mutable_request_delete_range()->set_key(change.key);
      continue;
    }
    pb::PutRequest& put = *txn.add_success()->mutable_request_put();
    put.set_key(change.key);
    put.set_value(change.wanted->text);
    put.set_ignore_lease(change.has_lease);
  }
  for (const pb::Compare& guard : guards) *txn.add_compare() = guard;
  return txn;
}

class TreeImport {
 public:
  TreeImport(const Arguments& arguments, const Session& session, const TreeImportOptions& options,
             const ConfigTree& tree)
      : arguments_(arguments), session_(session), options_(options), tree_(tree) {}

  Outcome Run() {
    RETURN_IF_ERROR(Plan());
    if (const absl::Status status = Divide(); !status.ok()) return Stop(status);
    PrintPlan();
    if (parts_.size() > 1) {
      Warn(fmt::format(
          "the import will not be atomic, so clients can see a part of it: its {} changes need {} "
          "transactions (see kvd's --max-txn-ops and --max-request-bytes)",
          changes_.size(), parts_.size()));
    }
    if (!options_.dry_run) {
      if (parts_.size() > 1 || counts_[TreeChange::kRemoved] > 0) {
        RETURN_IF_ERROR(
            session_.Confirm(fmt::format("Change {} under {}", CountOfKeys(std::ssize(changes_)),
                                         PrintableName(options_.prefix))));
      }
      CatchInterrupts();
      if (parts_.size() == 1) ChooseGuards();
      for (const TreeChanges part : parts_) {
        if (const absl::Status status = Apply(part); !status.ok()) return Stop(status);
        applied_ += part.size();
      }
    }
    PrintSummary();
    return kOk;
  }

 private:
  // Compares the file with the store at one revision.
  absl::Status Plan() {
    Pages pages(session_.rpc(), PrefixRequest(options_.prefix), session_.call_options());
    auto wanted = tree_.begin();
    while (true) {
      const absl::StatusOr<const mvccpb::KeyValue*> next = pages.Next();
      if (absl::IsUnavailable(next.status())) return next.status();
      RETURN_IF_ERROR(AsGeneralError(next.status()));
      const mvccpb::KeyValue* stored = *next;
      for (; wanted != tree_.end() && (stored == nullptr || wanted->first < stored->key());
           ++wanted) {
        changes_.push_back({.key = wanted->first, .wanted = &wanted->second});
      }
      if (stored == nullptr) break;
      const bool in_file = wanted != tree_.end() && wanted->first == stored->key();
      PlanStoredKey(*stored, in_file ? &(wanted++)->second : nullptr);
    }
    revision_ = pages.revision();
    // Delete last, so that an import that stops halfway leaves no renamed setting missing.
    std::ranges::sort(changes_, {}, [](const TreeChange& change) {
      return std::pair(change.wanted == nullptr, std::string_view(change.key));
    });
    for (const TreeChange& change : changes_) ++counts_[change.kind()];
    return absl::OkStatus();
  }

  void PlanStoredKey(const mvccpb::KeyValue& stored, const ConfigValue* wanted) {
    const bool has_lease = stored.lease() != 0;
    // Other programs keep writing their own keys, so guarding those could fail every time.
    const bool is_ours = !has_lease && (wanted != nullptr || options_.prune);
    if (is_ours && !in_run_) runs_.emplace_back().begin = stored.key();
    if (is_ours) runs_.back().end = stored.key() + '\0';
    in_run_ = is_ours;
    run_keys_ += is_ours ? 1 : 0;
    run_bytes_ += is_ours ? stored.key().size() : 0;
    if (wanted == nullptr) {
      if (!options_.prune) return;
      if (has_lease) {
        ++spared_;
        return;
      }
    } else {
      if (has_lease && expiring_++ == 0) first_expiring_ = stored.key();
      if (wanted->text == stored.value()) {
        ++unchanged_;
        if (is_ours) unchanged_guards_.push_back(KeyIsAt(stored.key(), stored.mod_revision()));
        return;
      }
    }
    changes_.push_back({.key = stored.key(),
                        .wanted = wanted,
                        .mod_revision = stored.mod_revision(),
                        .has_lease = has_lease,
                        .old_value = options_.dry_run ? stored.value() : ""});
  }

  // Divides the changes into transactions that the server accepts, if possible into a single one.
  absl::Status Divide() {
    if (changes_.empty()) return absl::OkStatus();
    std::vector<TreeChanges> candidates;
    for (TreeChanges rest = changes_; !rest.empty();
         rest = rest.subspan(candidates.back().size())) {
      size_t keys = 1;
      for (size_t bytes = rest[0].bytes(); keys < std::min(rest.size(), kKeysPerTreePart); ++keys) {
        bytes += rest[keys].bytes();
        if (bytes > kBytesPerTreePart) break;
      }
      candidates.push_back(rest.first(keys));
    }
    if (candidates.size() > 1) {  // The server's limits may be higher than the defaults.
      ASSIGN_OR_RETURN(const bool fits, TryPart(changes_));
      if (fits) return absl::OkStatus();
    }
    for (const TreeChanges candidate : candidates) RETURN_IF_ERROR(AddPartOrHalves(candidate));
    return absl::OkStatus();
  }

  absl::Status AddPartOrHalves(TreeChanges part) {
    ASSIGN_OR_RETURN(const bool fits, TryPart(part));
    if (fits) return absl::OkStatus();
    RETURN_IF_ERROR(AddPartOrHalves(part.first(part.size() / 2)));
    return AddPartOrHalves(part.subspan(part.size() / 2));
  }

  // Adds `part` to the plan if it fits in one transaction. Fails if a single change doesn't fit.
  absl::StatusOr<bool> TryPart(TreeChanges part) {
    const pb::TxnRequest txn = GuardedTxn(part);
    const auto answer = Retrying([&] { return Rehearse(session_, txn); });
    if (ExceedsLimits(answer.status)) {
      if (part.size() > 1) return false;
      const TreeChange& change = part[0];
      if (change.wanted == nullptr) return StatusOf(answer);
      return UnknownError("{}: line {}: {} (key {}, value of {} bytes)", options_.file,
                          change.wanted->line, ErrorText(answer),
                          GoQuoted(change.key.substr(0, 64)), change.wanted->text.size());
    }
    // A preview needs no permission to write.
    if (!options_.dry_run || !absl::IsPermissionDenied(answer.status)) {
      RETURN_IF_ERROR(StatusOf(answer));
    }
    parts_.push_back(part);
    return true;
  }

  // Fills the room that is left in the only transaction with guards for the unchanged keys, so that
  // two imports can't both succeed and leave a mix of their files.
  void ChooseGuards() {
    const auto fits = [this] {
      if (guards_.empty()) return true;
      const pb::TxnRequest txn = GuardedTxn(changes_, guards_);
      return !ExceedsLimits(Retrying([&] { return Rehearse(session_, txn); }).status);
    };
    guards_ = std::move(unchanged_guards_);
    const bool may_use_ranges =
        run_keys_ <= kRangeGuardKeysMax && run_bytes_ <= kRangeGuardBytesMax;
    if (may_use_ranges && options_.prune && spared_ + expiring_ == 0) {
      guards_.push_back(RangeIsAt(kvd::KeyRange::Prefix(options_.prefix), revision_));
      runs_ = {kvd::KeyRange::Prefix(options_.prefix)};
    }
    if (fits()) return;
    if (may_use_ranges) {
      guards_.clear();
      for (const kvd::KeyRange& run : runs_) guards_.push_back(RangeIsAt(run, revision_));
    }
    while (!fits()) guards_.resize(guards_.size() / 2);
  }

  // The guards make it safe to repeat a transaction whose outcome is unknown.
  client::CallResult<pb::TxnResponse> Retrying(
      absl::FunctionRef<client::CallResult<pb::TxnResponse>()> call) const {
    const absl::Time deadline = absl::Now() + options_.timeout;
    while (true) {
      client::CallResult<pb::TxnResponse> answer = call();
      if (!IsTransient(answer.status) || Interrupted() || absl::Now() >= deadline) return answer;
      absl::SleepFor(kTreeRetryDelay);
    }
  }

  absl::Status Apply(TreeChanges part) {
    if (Interrupted()) return absl::CancelledError("interrupted");
    const pb::TxnRequest txn = GuardedTxn(part, guards_);
    const auto answer = Retrying([&] {
      auto attempt = session_.Call(client::kTxn, txn);
      if (attempt.outcome == client::WriteOutcome::kUnknown) in_doubt_ = part.size();
      return attempt;
    });
    if (!answer.ok())
      return Reworded(answer.status, ErrorText(answer.status, client::WriteOutcome::kNotDone, ""));
    revision_ = answer.response.header().revision();
    if (!answer.response.succeeded()) RETURN_IF_ERROR(CheckAlreadyApplied(part));
    in_doubt_ = 0;
    return absl::OkStatus();
  }

  // After a failed guard, returns Aborted unless an earlier attempt or another import of the same
  // file has made the changes.
  absl::Status CheckAlreadyApplied(TreeChanges part) const {
    pb::TxnRequest read;
    for (const TreeChange& change : part) {
      read.add_success()->mutable_request_range()->set_key(change.key);
    }
    const auto answer = Retrying([&] { return session_.Call(client::kReadOnlyTxn, read); });
    RETURN_IF_ERROR(StatusOf(answer));
    if (answer.response.responses_size() != std::ssize(part)) {
      return absl::UnknownError("the server's response to a transaction is incomplete");
    }
    const TreeChange* modified = nullptr;
    bool applied = true;
    for (int i = answer.response.responses_size() - 1; i >= 0; --i) {
      const TreeChange& change = part[static_cast<size_t>(i)];
      const auto& found = answer.response.responses(i).response_range().kvs();
      if ((found.empty() ? 0 : found[0].mod_revision()) != change.mod_revision) modified = &change;
      applied &= change.wanted == nullptr
                     ? found.empty()
                     : !found.empty() && found[0].value() == change.wanted->text;
    }
    if (applied) return absl::OkStatus();
    return Aborted("{} was modified concurrently, so check it with --dry-run",
                   modified == nullptr ? "a key under " + GoQuoted(options_.prefix)
                                       : "key " + GoQuoted(modified->key));
  }

  int Stop(const absl::Status& status) const {
    std::string state = fmt::format("{} of {} changes were applied", applied_, changes_.size());
    if (in_doubt_ > 0) {
      state += fmt::format(", and {} more may have been", in_doubt_);
    } else if (applied_ == 0) {
      state = "nothing was imported";
    }
    Exit code = absl::IsAborted(status) ? kConflict : ExitCodeOf(status);
    if (in_doubt_ > 0) code = kOutcomeUnknown;
    if (Interrupted()) code = kInterrupted;
    return Fail(code, fmt::format("{}; the last error: {}", state, Text(status)));
  }

  // Shows values only for --dry-run, so that a deployment's log doesn't collect secrets.
  void PrintChange(const TreeChange& change) const {
    static constexpr std::array kNames = {"added", "changed", "removed"};
    static constexpr std::array kColours = {Colour::kGreen, Colour::kYellow, Colour::kRed};
    const TreeChange::Kind kind = change.kind();
    if (WantsJson(arguments_)) {
      if (!options_.dry_run) return;
      JsonFields fields = {{"change", std::string(kNames[kind])}, {"key", Base64(change.key)}};
      if (kind != TreeChange::kAdded) fields.emplace_back("old_value", Base64(change.old_value));
      if (kind != TreeChange::kRemoved) fields.emplace_back("value", Base64(change.wanted->text));
      return Print(JsonLine(fields));
    }
    const std::string line = fmt::format("{} {}", "+~-"[kind], ReadableQuoted(change.key));
    if (!options_.dry_run || kind == TreeChange::kRemoved)
      return Print(line + "\n", kColours[kind]);
    const std::string& value = change.wanted->text;
    if (!ChangeFitsInLine(change.old_value, value)) {
      Print(line + "\n", kColours[kind]);
      return PrintDiff(change.old_value, value, /*margin=*/4);
    }
    const std::string from =
        kind == TreeChange::kAdded ? "" : ReadableQuoted(change.old_value) + " -> ";
    Print(fmt::format("{}: {}{}\n", line, from, ReadableQuoted(value)), kColours[kind]);
  }

  void PrintPlan() const {
    const size_t listed =
        std::min(changes_.size(), options_.dry_run ? SIZE_MAX : kListedChangesMax);
    for (const TreeChange& change : TreeChanges(changes_).first(listed)) PrintChange(change);
    if (listed < changes_.size()) {
      PrintResult(arguments_,
                  fmt::format("... and {} more, including {} of the {} to delete\n",
                              changes_.size() - listed,
                              std::min(changes_.size() - listed, counts_[TreeChange::kRemoved]),
                              counts_[TreeChange::kRemoved]),
                  {});
    }
    if (spared_ > 0) {
      PrintResult(arguments_,
                  fmt::format("Keeping {} with a lease or TTL.\n", CountOfKeys(spared_)), {});
    }
    std::fflush(stdout);  // Warnings follow the list. main() reports write errors.
    if (expiring_ > 0) {
      Warn(
          fmt::format("{} in the file will still expire, because import keeps a key's lease or "
                      "TTL; the first is {}",
                      CountOfKeys(expiring_), GoQuoted(first_expiring_)));
    }
  }

  void PrintSummary() const {
    const auto [added, changed, removed] = counts_;
    std::string text = fmt::format(
        "{} {} added, {} changed, {} deleted, {} unchanged.\n",
        options_.dry_run ? "Dry run:" : fmt::format("Imported at revision {}:", revision_), added,
        changed, removed, unchanged_);
    if (changes_.empty()) {
      text = fmt::format("Nothing to change: {} unchanged.\n", CountOfKeys(unchanged_));
    }
    PrintResult(arguments_, text,
                {{"added", uint64_t{added}},
                 {"changed", uint64_t{changed}},
                 {"removed", uint64_t{removed}},
                 {"unchanged", unchanged_},
                 {"atomic", parts_.size() <= 1},
                 {"dry_run", options_.dry_run},
                 {"revision", revision_}});
  }

  const Arguments& arguments_;
  const Session& session_;
  const TreeImportOptions& options_;
  const ConfigTree& tree_;

  std::vector<TreeChange> changes_;
  std::vector<TreeChanges> parts_;             // Each is one transaction.
  std::vector<pb::Compare> unchanged_guards_;  // One for each unchanged key without a lease.
  std::vector<kvd::KeyRange>
      runs_;  // Ranges with only keys that the import sets, keeps or deletes.
  bool in_run_ = false;
  size_t run_keys_ = 0;
  size_t run_bytes_ = 0;
  std::vector<pb::Compare>
      guards_;  // What an atomic import checks besides the keys that it changes.
  std::array<size_t, TreeChange::kKinds> counts_ = {};
  int64_t unchanged_ = 0;
  int64_t spared_ = 0;    // Keys that --prune leaves, because they have a lease.
  int64_t expiring_ = 0;  // Keys in the file that have a lease in the store.
  std::string first_expiring_;
  int64_t revision_ = 0;
  size_t applied_ = 0;
  size_t in_doubt_ = 0;  // The changes in a transaction whose outcome is unknown.
};

}  // namespace

Outcome ImportTree(const Arguments& arguments, const Session& session,
                   const TreeImportOptions& options, std::FILE* file) {
  std::string bytes;
  std::array<char, 1 << 16> chunk{};
  while (bytes.size() <= kConfigTreeBytesMax && std::feof(file) == 0) {
    bytes.append(chunk.data(), std::fread(chunk.data(), 1, chunk.size(), file));
    if (std::ferror(file) != 0) {
      return Fail(kInputOutput,
                  fmt::format("{} cannot be read: {}", options.file, std::strerror(errno)));
    }
  }
  const absl::StatusOr<ConfigTree> tree = ParseConfigTree(bytes, options.prefix);
  if (!tree.ok())
    return OutOfRange("{}: {}; nothing was imported", options.file, Text(tree.status()));
  if (tree->empty() && options.prune && !options.dry_run && !arguments.yes) {
    return OutOfRange(
        "{} has no keys, so --prune would delete everything under {}; add --yes to do that",
        options.file, PrintableName(options.prefix));
  }
  return TreeImport(arguments, session, options, *tree).Run();
}

}  // namespace kv::kvctl
