#include <fmt/format.h>

#include <algorithm>
#include <cstdio>
#include <deque>
#include <future>
#include <map>
#include <optional>

#include "client/cpp/admin_methods.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/output/config_tree.h"
#include "client/kvctl/output/go_text.h"
#include "client/kvctl/output/json_lines.h"
#include "client/kvctl/remote/pages.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"
#include "proto/kvd/v1/browse.pb.h"

namespace kv::kvctl {
namespace {

constexpr client::Method<kvd::v1::SalvageRequest, kvd::v1::SalvageResponse> kSalvage{
    "/kvd.v1.Browse/Salvage", client::Kind::kRead};

// Prints JSON lines in order. A key with a lease waits for the lease's remaining time, and several
// of those requests are in flight at once.
class ExportedLines {
 public:
  // With `may_lack_quorum`, a failure to read a lease only leaves the TTLs out.
  ExportedLines(const Session& session, bool may_lack_quorum)
      : session_(session), may_lack_quorum_(may_lack_quorum) {}

  absl::Status Add(const mvccpb::KeyValue& pair) {
    const bool needs_ttl = pair.lease() != 0 && !lacks_ttls_;
    if (!needs_ttl && waiting_.empty()) {
      Print(FormatLine(pair));
      return absl::OkStatus();
    }
    waiting_.emplace_back(pair, needs_ttl ? TimeLeftOf(pair.lease()) : TimeLeft());
    return Flush(kWaitingMax);
  }

  // Prints lines until at most `keep` are waiting.
  absl::Status Flush(size_t keep = 0) {
    for (; waiting_.size() > keep; waiting_.pop_front()) {
      const auto& [pair, time_left] = waiting_.front();
      std::optional<int64_t> seconds;
      if (time_left.valid() && time_left.get().ok()) {
        // Round up, so that no key expires early. A lease that has ended has -1 seconds left.
        const pb::LeaseTimeToLiveResponse& lease = time_left.get().response;
        seconds = std::max<int64_t>(0, std::min(lease.ttl() + 1, lease.grantedttl()));
      } else if (time_left.valid() && !std::exchange(lacks_ttls_, true)) {
        const std::string text = fmt::format("cannot read the TTL of key {}: {}",
                                             GoQuoted(pair.key()), ErrorText(time_left.get()));
        if (!may_lack_quorum_) return Reworded(time_left.get().status, text);
        Warn(text + "; this key and later ones will not expire when they are imported");
      }
      Print(FormatLine(pair, seconds));
    }
    return absl::OkStatus();
  }

  bool lacks_ttls() const { return lacks_ttls_; }

 private:
  using TimeLeft = std::shared_future<client::CallResult<pb::LeaseTimeToLiveResponse>>;
  static constexpr size_t kWaitingMax = 64;
  static constexpr size_t kCachedLeasesMax = 10'000;

  TimeLeft TimeLeftOf(int64_t lease) {
    if (leases_.size() == kCachedLeasesMax) leases_.clear();
    TimeLeft& time_left = leases_[lease];
    if (!time_left.valid()) {
      pb::LeaseTimeToLiveRequest request;
      request.set_id(lease);
      time_left = session_.rpc()->Start(client::kLeaseTimeToLive, request, session_.call_options());
    }
    return time_left;
  }

  const Session& session_;
  const bool may_lack_quorum_;
  bool lacks_ttls_ = false;
  std::map<int64_t, TimeLeft> leases_;
  std::deque<std::pair<mvccpb::KeyValue, TimeLeft>> waiting_;
};

// Warns and returns true if disk corruption keeps the member from applying its log, in which case
// the export lacks the acknowledged writes after `revision`.
absl::StatusOr<bool> WarnOfSkippedWrites(const Session& session, int64_t revision) {
  const auto status = session.Call(client::kStatus, pb::StatusRequest());
  RETURN_IF_ERROR(status.status);
  if (status.response.errors().empty()) return false;
  // If the member doesn't say, its errors may mean that it has stalled.
  const auto process = session.CallAt(status.endpoint, client::kNodeStatus, {});
  if (process.response.has_stalled() && !process.response.stalled()) return false;
  Warn(
      fmt::format("skipped the writes after revision {}, which the member cannot apply", revision));
  return true;
}

// Continues an export after a disk error. It prints the readable keys in `rest` and warns about the
// unreadable ones. `saved` is the number of keys exported so far.
Outcome ExportReadable(const Session& session, const pb::RangeRequest& rest, int64_t saved,
                       ExportedLines& lines) {
  kvd::v1::SalvageRequest request;
  request.set_key(rest.key());
  request.set_range_end(rest.range_end());
  request.set_revision(rest.revision());
  const int64_t limit = rest.limit() > 0 ? rest.limit() : INT64_MAX;
  int64_t skipped_keys = 0, skipped_ranges = 0;
  // The latest unreadable range. Its warning is delayed so that overlapping ranges can be merged.
  std::optional<kvd::v1::SalvageResponse::Gap> gap;
  const auto report_gap = [&] {
    Warn(fmt::format("skipped unknown keys from {} to {}", GoQuoted(gap->first()),
                     gap->end().empty() ? "the end" : "before " + GoQuoted(gap->end())));
    gap.reset();
    ++skipped_ranges;
  };
  while (!request.key().empty() && saved < limit) {
    const auto page = session.Call(kSalvage, request);
    if (absl::IsUnimplemented(page.status)) {
      return Fail(kError, "--skip-unreadable needs a kvd server");
    }
    if (!page.ok()) return Fail(page);
    for (int i = 0; i < page.response.kvs_size() && saved < limit; ++i, ++saved) {
      RETURN_IF_ERROR(lines.Add(page.response.kvs(i)));
    }
    RETURN_IF_ERROR(lines.Flush());
    if (std::ferror(stdout) != 0) return kInputOutput;
    for (const auto& key : page.response.unreadable_keys()) Warn("skipped key " + GoQuoted(key));
    skipped_keys += page.response.unreadable_keys_size();
    for (const auto& next : page.response.gaps()) {
      // An empty end means that the gap is unbounded, so it already covers all later gaps.
      if (gap && gap->end().empty()) break;
      if (gap && next.first() > gap->end()) report_gap();
      if (!gap) gap = next;
      if (next.end().empty() || next.end() > gap->end()) gap->set_end(next.end());
    }
    request.set_key(page.response.next());
    request.set_revision(page.response.revision());
  }
  if (gap) report_gap();
  ASSIGN_OR_RETURN(const bool stalled, WarnOfSkippedWrites(session, request.revision()));
  if (skipped_keys + skipped_ranges == 0 && !stalled && !lines.lacks_ttls()) return kOk;
  return Fail(kPartial, fmt::format("the export of revision {} is partial (keys saved: {}, keys "
                                    "skipped: {}, ranges skipped: {})",
                                    request.revision(), saved, skipped_keys, skipped_ranges));
}

struct ExportArguments : RangeArguments, ConsistencyArguments {
  int64_t limit = Bind(&limit, "limit", "maximum number of keys (0: no limit)");
  bool skip_unreadable =
      Bind(&skip_unreadable, "skip-unreadable",
           "skip keys that a corrupt member cannot read; implies --consistency=s");
  int64_t rev = Bind(&rev, "rev", "read at this revision (0: latest)");
  bool tree = Bind(&tree, "tree", "print the keys under the prefix <key> as a YAML mapping");
};

// Prints nothing unless it can represent all keys.
Outcome ExportTree(const ExportArguments& arguments) {
  if (arguments.rest.size() > 1 || arguments.from_key || arguments.limit != 0 ||
      arguments.skip_unreadable) {
    return InvalidArgument(
        "--tree exports a whole prefix, so it cannot be combined with a range end, --from-key, "
        "--limit or --skip-unreadable");
  }
  if (arguments.hex || (arguments.write_out != "simple" && !WantsJson(arguments))) {
    return InvalidArgument(
        "--tree prints YAML, or JSON with -w json; remove --hex and other formats");
  }
  const std::string prefix = arguments.rest.empty() ? "" : arguments.rest[0];
  RETURN_IF_ERROR(CheckTreePrefix(prefix));
  ASSIGN_OR_RETURN(const bool serializable, Serializable(arguments.consistency));
  pb::RangeRequest request = PrefixRequest(prefix);
  request.set_revision(arguments.rev);
  request.set_serializable(serializable);
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  WarnOfPattern(session, kvd::KeyRange::Prefix(prefix));
  const auto refuse = [&](std::string_view reason) {
    return Fail(kBadFeature,
                fmt::format("cannot export a tree, because {}. Export JSON lines instead:\n"
                            "  {} export {} --prefix",
                            reason, session.command_line(), ShellQuoted(prefix)));
  };
  ConfigTree tree;
  Pages pages(session.rpc(), request, session.call_options());
  for (size_t bytes = 0;;) {
    const absl::StatusOr<const mvccpb::KeyValue*> next = pages.Next();
    RETURN_IF_ERROR(AsGeneralError(next.status()));
    if (*next == nullptr) break;
    const mvccpb::KeyValue& pair = **next;
    if (pair.lease() != 0) {
      return refuse(fmt::format("key {} has a lease or TTL", GoQuoted(pair.key())));
    }
    bytes += pair.key().size() - prefix.size() + pair.value().size();
    if (bytes > kConfigTreeBytesMax) {
      return refuse(fmt::format("it is larger than {} MiB", kConfigTreeBytesMax >> 20));
    }
    tree.emplace_hint(tree.end(), pair.key(), ConfigValue{.text = pair.value()});
  }
  if (tree.empty()) WarnOfPattern(session, kvd::KeyRange::Prefix(prefix));
  const absl::StatusOr<std::string> text = FormatConfigTree(tree, prefix, WantsJson(arguments));
  if (!text.ok()) return refuse(Message(text.status()));
  Print(*text);
  return kOk;
}

Outcome RunExport(const ExportArguments& arguments) {
  if (arguments.rev < 0 || arguments.limit < 0) {
    return InvalidArgument("--rev and --limit must not be negative");
  }
  if (arguments.tree) return ExportTree(arguments);
  RangeArguments ranged = arguments;
  if (ranged.rest.empty()) {  // Default to all keys: the empty key with --prefix or --from-key.
    ranged.rest.emplace_back();
    if (!ranged.from_key) ranged.prefix = true;
  }
  ASSIGN_OR_RETURN(const bool serializable, Serializable(arguments.consistency));
  ASSIGN_OR_RETURN(pb::RangeRequest request, KeysFrom(ranged));
  request.set_limit(arguments.limit);
  request.set_revision(arguments.rev);
  request.set_serializable(serializable || arguments.skip_unreadable);
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));

  if (arguments.prefix) WarnOfPattern(session, {request.key(), request.range_end()});
  std::optional<Pages> pages(std::in_place, session.rpc(), request, session.call_options());
  pages->ShowProgress();
  ExportedLines lines(session, request.serializable());
  for (int64_t saved = 0;; ++saved) {
    absl::StatusOr<const mvccpb::KeyValue*> pair = pages->Next();
    if (!pair.ok() || *pair == nullptr) RETURN_IF_ERROR(lines.Flush());
    if (ReasonOf(pair.status()) == ErrorDetails::REASON_DISK_ERROR ||
        absl::IsDataLoss(pair.status())) {
      request.set_revision(pages->revision());
      pages.reset();  // Removes the progress bar.
      if (arguments.skip_unreadable) return ExportReadable(session, request, saved, lines);
      return Fail(
          kError,
          Text(pair.status()) +
              ". Export from another member, or add --skip-unreadable to save the readable keys");
    }
    RETURN_IF_ERROR(AsGeneralError(pair.status()));
    if (*pair == nullptr) {
      if (!arguments.skip_unreadable && saved == 0 && request.range_end().empty()) {
        pages.reset();  // Removes the progress bar.
        return FailKeyNotFound(session, request.key());
      }
      if (saved == 0 && ranged.prefix) WarnOfPattern(session, {request.key(), request.range_end()});
      if (!arguments.skip_unreadable) return lines.lacks_ttls() ? kPartial : kOk;
      ASSIGN_OR_RETURN(const bool stalled, WarnOfSkippedWrites(session, pages->revision()));
      return stalled || lines.lacks_ttls() ? kPartial : kOk;
    }
    RETURN_IF_ERROR(lines.Add(**pair));
    if (std::ferror(stdout) != 0) return kInputOutput;  // main() reports the error.
    // Remember where ExportReadable should resume if the next page is unreadable.
    if (pages->ends_page()) request.set_key((*pair)->key() + '\0');
  }
}

}  // namespace

Command ExportCommand() {
  return {.name = "export",
          .summary = "Export key-value pairs as JSON lines or YAML",
          .arguments = "[key] [range_end]",
          .text =
              "Prints one JSON object per line, in key order, with keys and values in base64.\n"
              "All keys are read at the same revision. If you don't specify a key, the whole\n"
              "store is exported. Use `kvctl import` to load the output. A key with a TTL or\n"
              "a lease gets \"ttl_seconds\", its remaining time. Reading that needs a quorum;\n"
              "without one, --consistency=s leaves it out and exits with 7.\n\n"
              "With --tree, prints the keys under a prefix as a readable YAML mapping, or as a\n"
              "JSON mapping with -w json. The exit code is 4 if a key doesn't fit that format,\n"
              "for example because it is binary or expires.\n\n"
              "With --skip-unreadable, skipped keys and ranges are listed on standard error,\n"
              "and the exit code is 7 if there were any.\n\n"
              "Examples:\n"
              "  kvctl export > backup.jsonl\n"
              "  kvctl export /debian/ --prefix | gzip > debian.jsonl.gz\n"
              "  kvctl export --tree /app/ > app.yaml\n"
              "  kvctl export a b --rev 1000",
          .run = WithUsageCheck(RunExport)};
}

}  // namespace kv::kvctl
