// The command `kvctl quota`.
#include <fmt/format.h>

#include <cmath>

#include "base/byte_size.h"
#include "client/cpp/admin_methods.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"
#include "proto/quota_share.h"

namespace kv::kvctl {
namespace {

int FailQuotaCall(const auto& answer) {
  if (!absl::IsUnimplemented(answer.status)) return Fail(answer);
  return Fail(kBadFeature,
              answer.endpoint + " does not support quotas; this command requires a kvd server");
}

struct QuotaArguments : Arguments {
  std::optional<std::string> bytes =
      Bind(&bytes, "bytes", "maximum size in bytes, including history");
  std::optional<int64_t> keys = Bind(&keys, "keys", "maximum number of keys");
  std::optional<int64_t> writes_per_second =
      Bind(&writes_per_second, "writes-per-second", "maximum number of puts per second");
};

absl::StatusOr<kvd::v1::Quota> QuotaFrom(const QuotaArguments& arguments) {
  kvd::v1::Quota quota;
  if (arguments.bytes) {
    const std::optional<int64_t> bytes = ParseBytes(*arguments.bytes);
    if (!bytes) {
      return InvalidArgument(
          "--bytes={} is not a valid size; use a whole number, such as 500MB or 1GiB",
          *arguments.bytes);
    }
    quota.set_bytes(*bytes);
  }
  if (arguments.keys) quota.set_keys(*arguments.keys);
  if (arguments.writes_per_second) quota.set_writes_per_second(*arguments.writes_per_second);
  // `quota` is still empty if none of the three limits was given.
  if (quota.ByteSizeLong() == 0) {
    return InvalidArgument("quota set requires --bytes, --keys or --writes-per-second");
  }
  quota.set_prefix(arguments.rest[0]);
  return quota;
}

Outcome SetQuota(const QuotaArguments& arguments) {
  ASSIGN_OR_RETURN(const kvd::v1::Quota quota, QuotaFrom(arguments));
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(CheckNotPattern(session, kvd::KeyRange::Prefix(quota.prefix())));
  const auto answer = session.Call(client::kQuotaSet, quota);
  if (!answer.ok()) return FailQuotaCall(answer);
  PrintResult(arguments, fmt::format("Quota for {} set\n", PrintableName(quota.prefix())),
              {{"prefix", quota.prefix()}});
  if (quota.bytes() == 0) return kOk;
  const auto list = session.Call(client::kQuotaList, {});
  if (list.ok() && !list.response.compacts_automatically()) {
    Warn(
        "history counts toward the byte limit, and automatic compaction is disabled; start the "
        "members with --auto-compaction-retention=1h, unless a client such as kube-apiserver "
        "compacts the history");
  }
  return kOk;
}

Outcome RemoveQuota(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  kvd::v1::QuotaRemoveRequest request;
  request.set_prefix(arguments.rest[0]);
  const auto answer = session.Call(client::kQuotaRemove, request);
  if (!answer.ok()) return FailQuotaCall(answer);
  PrintResult(arguments, fmt::format("Quota for {} removed\n", PrintableName(request.prefix())),
              {{"prefix", request.prefix()}});
  return kOk;
}

Row QuotaRow(const kvd::v1::QuotaStatus& use) {
  const kvd::v1::Quota& limit = use.quota();
  const auto size = [](int64_t bytes) { return HumanBytes(static_cast<uint64_t>(bytes)); };
  return {
      PrintableName(limit.prefix()),
      use.measuring() ? "?" : fmt::format("{:.0f}%", std::floor(UsedPercent(use))),
      (use.measuring() ? "?" : size(use.bytes())) +
          (limit.bytes() == 0 ? "" : " of " + size(limit.bytes())),
      use.measuring() ? "?" : size(use.history_bytes()),
      std::to_string(use.keys()) + (limit.keys() == 0 ? "" : fmt::format(" of {}", limit.keys())),
      limit.writes_per_second() == 0 ? "-" : std::to_string(limit.writes_per_second()),
      use.declared() ? "settings" : "command"};
}

Outcome ListQuotas(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.RequireFormat({Format::kSimple, Format::kTable, Format::kJson}));
  const auto answer = session.Call(client::kQuotaList, {});
  if (!answer.ok()) return FailQuotaCall(answer);
  const Row head = {"prefix", "used", "bytes", "history", "keys", "max writes/s", "set by"};
  std::vector<Row> rows;
  for (const kvd::v1::QuotaStatus& quota : answer.response.quotas()) {
    rows.push_back(QuotaRow(quota));
  }
  const Fit fit{session.style().width, {"history", "set by"}};
  if (WantsJson(arguments)) {
    Print(JsonLineOf(answer.response));
  } else {
    Print(session.style().format == Format::kTable ? Table(head, rows, fit)
                                                   : Columns(head, rows, /*left=*/1, fit));
  }
  return kOk;
}

}  // namespace

Command QuotaCommand() {
  return {
      .name = "quota",
      .summary = "Limit the size, key count and write rate under a prefix",
      .children = {
          {.name = "set",
           .summary = "Create a quota or update its limits",
           .arguments = "<prefix>",
           .text = "Set a limit to 0 to remove it. Prefixes must not overlap. Requires the root\n"
                   "role.\n\n"
                   "Examples:\n"
                   "  kvctl quota set /shop/ --bytes 1GiB --keys 100000 --writes-per-second 500",
           .run = WithUsageCheck(SetQuota)},
          {.name = "list",
           .summary = "List quotas with their limits and usage",
           .text =
               "A ? means that the leader is still measuring a new quota's usage. To see write\n"
               "rates and rejected writes, use `kvctl top --by quota`.",
           .run = WithUsageCheck(ListQuotas)},
          {.name = "remove",
           .summary = "Remove a quota without deleting its keys",
           .arguments = "<prefix>",
           .text = "Examples:\n  kvctl quota remove /shop/",
           .run = WithUsageCheck(RemoveQuota)},
      }};
}

}  // namespace kv::kvctl
