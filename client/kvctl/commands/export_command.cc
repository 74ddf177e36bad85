#include <fmt/format.h>

#include <algorithm>
#include <cstdio>
#include <optional>

#include "client/kvctl/cli/requests.h"
#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"
#include "client/kvctl/commands/single_key.h"
#include "client/kvctl/output/go_text.h"
#include "client/kvctl/output/json_lines.h"
#include "client/kvctl/remote/pages.h"
#include "proto/error_texts.h"
#include "proto/kvd/v1/browse.pb.h"

namespace kv::kvctl {
namespace {

constexpr client::Method<kvd::v1::SalvageRequest, kvd::v1::SalvageResponse> kSalvage{
    "/kvd.v1.Browse/Salvage", client::Kind::kRead};

// Warns and returns true if disk corruption keeps the member from applying its log, in which case
// the export lacks the acknowledged writes after `revision`.
absl::StatusOr<bool> WarnOfSkippedWrites(const Session& session, int64_t revision) {
  const auto status = session.Call(client::kStatus, pb::StatusRequest());
  RETURN_IF_ERROR(status.status);
  if (std::ranges::count(status.response.errors(), kStalledText) == 0) return false;
  Warn(
      fmt::format("skipped the writes after revision {}, which the member cannot apply", revision));
  return true;
}

// Continues an export after a disk error. It prints the readable keys in `rest` and warns about the
// unreadable ones. `saved` is the number of keys exported so far.
Outcome ExportReadable(const Session& session, const pb::RangeRequest& rest, int64_t saved) {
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
      Print(FormatLine(page.response.kvs(i)));
    }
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
  if (skipped_keys + skipped_ranges == 0 && !stalled) return kOk;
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
};

Outcome RunExport(const ExportArguments& arguments) {
  RangeArguments ranged = arguments;
  if (ranged.rest.empty()) {  // Default to all keys: the empty key with --prefix or --from-key.
    ranged.rest.emplace_back();
    if (!ranged.from_key) ranged.prefix = true;
  }
  ASSIGN_OR_RETURN(const bool serializable, Serializable(arguments.consistency));
  ASSIGN_OR_RETURN(pb::RangeRequest request, KeysFrom(ranged));
  request.set_limit(arguments.limit);
  request.set_revision(std::max<int64_t>(0, arguments.rev));
  request.set_serializable(serializable || arguments.skip_unreadable);
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));

  std::optional<Pages> pages(std::in_place, session.rpc(), request, session.call_options());
  pages->ShowProgress();
  for (int64_t saved = 0;; ++saved) {
    absl::StatusOr<const mvccpb::KeyValue*> pair = pages->Next();
    if (Message(pair.status()).starts_with(kDiskErrorText)) {
      request.set_revision(pages->revision());
      pages.reset();  // Removes the progress bar.
      if (arguments.skip_unreadable) return ExportReadable(session, request, saved);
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
      if (!arguments.skip_unreadable) return kOk;
      ASSIGN_OR_RETURN(const bool stalled, WarnOfSkippedWrites(session, pages->revision()));
      return stalled ? kPartial : kOk;
    }
    Print(FormatLine(**pair));
    if (std::ferror(stdout) != 0) return kInputOutput;  // main() reports the error.
    // Remember where ExportReadable should resume if the next page is unreadable.
    if (pages->ends_page()) request.set_key((*pair)->key() + '\0');
  }
}

}  // namespace

Command ExportCommand() {
  return {.name = "export",
          .summary = "Export key-value pairs as JSON lines",
          .arguments = "[key] [range_end]",
          .text =
              "Prints one JSON object per line, in key order, with keys and values in base64.\n"
              "All keys are read at the same revision. If you don't specify a key, the whole\n"
              "store is exported. Use `kvctl import` to load the output.\n\n"
              "With --skip-unreadable, skipped keys and ranges are listed on standard error,\n"
              "and the exit code is 7 if there were any.\n\n"
              "Examples:\n"
              "  kvctl export > backup.jsonl\n"
              "  kvctl export /debian/ --prefix | gzip > debian.jsonl.gz\n"
              "  kvctl export a b --rev 1000",
          .run = WithUsageCheck(RunExport)};
}

}  // namespace kv::kvctl
