#include "client/kvctl/keys/txn_requests.h"

#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cli/global_flags.h"
#include "client/kvctl/keys/delete_command.h"
#include "client/kvctl/keys/kv_commands.h"
#include "client/kvctl/keys/put_command.h"
#include "client/kvctl/keys/txn_syntax.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

Command TxnLineCommands() {
  if (Quirks().basic_key_commands) {
    return {.name = "txn",
            .children = {{.name = "put", .flags = PutArguments().flags},
                         {.name = "get", .flags = GetArguments().flags},
                         {.name = "del", .flags = DeleteArguments().flags}}};
  }
  std::vector<Flag> delete_flags = KvctlDeleteArguments().flags;
  delete_flags.push_back(GlobalFlag("yes"));
  return {.name = "txn",
          .children = {{.name = "put", .flags = PutCommandArguments().flags},
                       {.name = "get", .flags = GetCommandArguments().flags},
                       {.name = "del", .flags = delete_flags}}};
}

absl::Status NotInTxn(std::string_view flag) {
  return InvalidArgument("--{} doesn't work in a transaction, which is a single request", flag);
}

absl::Status FillPut(TxnOperation& op) {
  const auto put = op.arguments.As<PutCommandArguments>();
  pb::PutRequest& request = *op.request.mutable_request_put();
  ASSIGN_OR_RETURN(request, PutRequestFrom(put));
  if (LacksValue(put)) return InvalidArgument("the value is missing");
  ASSIGN_OR_RETURN(const PutExtras extras, PutExtrasFrom(put));
  op.ttl_seconds = extras.ttl_seconds;
  op.if_mod_revision = extras.if_mod_revision;
  return ApplyPutExtras(extras, request);
}

absl::Status FillGet(TxnOperation& op) {
  const auto get = op.arguments.As<GetCommandArguments>();
  ASSIGN_OR_RETURN(*op.request.mutable_request_range(), GetRequestFrom(get));
  if (Quirks().basic_key_commands) return absl::OkStatus();
  return get.stream ? NotInTxn("stream") : SetGetStyle(get, op.style);
}

absl::Status FillDelete(TxnOperation& op) {
  const auto del = op.arguments.As<KvctlDeleteArguments>();
  if (del.dry_run) return NotInTxn("dry-run");
  if (del.in_parts) return NotInTxn("in-parts");
  ASSIGN_OR_RETURN(*op.request.mutable_request_delete_range(),
                   Quirks().basic_key_commands ? DeleteRequestFrom(del) : GuardedDeleteFrom(del));
  op.if_mod_revision = del.if_mod_revision;
  return absl::OkStatus();
}

absl::Status FillOperation(std::string_view line, bool yes, TxnOperation& op) {
  static const Command commands = TxnLineCommands();
  const absl::StatusOr<Arguments> arguments = ParseCommandLine(commands, line);
  if (!arguments.ok()) return OutOfRange(Message(arguments.status()));
  op.arguments = *arguments;
  op.arguments.yes = op.arguments.yes || yes;
  if (arguments->path == "put") return FillPut(op);
  if (arguments->path == "get") return FillGet(op);
  if (arguments->path == "del") return FillDelete(op);
  return OutOfRange("a request must start with put, get or del");
}

}  // namespace

absl::StatusOr<TxnOperation> ParseOperation(std::string_view line, const Style& style, bool yes) {
  TxnOperation op;
  op.style = style;
  const absl::Status status = FillOperation(line, yes, op);
  if (status.ok()) return op;
  return MakeStatus(status.code(), "invalid txn request: {}: {}", line, Message(status));
}

}  // namespace kv::kvctl
