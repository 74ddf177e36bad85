// The command `kvctl put`.
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <optional>
#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "client/cpp/native_methods.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/keys/put_command.h"
#include "client/kvctl/keys/txn_syntax.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "client/kvctl/remote/single_key.h"
#include "proto/etcd/errors.h"
#include "proto/kvd/v1/kv.pb.h"

namespace kv::kvctl {
namespace {

// Tries to send a put with a TTL through kvd's own API, which needs only one request.
// Returns the exit code, or nullopt if nothing was written and the caller should use the etcd API.
std::optional<int> TryNativePut(const Session& session, const pb::PutRequest& put,
                                const PutExtras& extras) {
  if (Quirks().basic_key_commands || put.prev_kv() || put.ignore_value()) return std::nullopt;
  if (!extras.ttl_seconds) return std::nullopt;
  kvd::v1::PutWithTtlRequest request;
  request.set_key(put.key());
  request.set_value(put.value());
  if (extras.if_mod_revision) request.set_if_mod_revision(*extras.if_mod_revision);
  request.set_ttl_seconds(*extras.ttl_seconds);
  const auto answer = session.Call(client::kPutWithTtl, request);
  // Fall back to the etcd API if the server lacks this method, the put's condition failed, or this
  // member can't take writes. On that path, the client retries until there is a leader, and fails
  // over from a learner to another endpoint.
  if (absl::IsUnimplemented(answer.status) || absl::IsFailedPrecondition(answer.status) ||
      (absl::IsUnavailable(answer.status) && answer.outcome == client::WriteOutcome::kNotDone)) {
    return std::nullopt;
  }
  if (!answer.ok()) return Fail(answer);
  pb::PutResponse shown;
  shown.mutable_header()->set_revision(answer.response.revision());
  Print(*Show(shown, session.style()));
  return kOk;
}

struct PutResult {
  int code;
  client::WriteOutcome outcome;
};

// Sends the put through the etcd API, and prints the response or the error.
PutResult SendEtcdPut(const Session& session, const pb::PutRequest& put, const PutExtras& extras) {
  pb::PutResponse shown;
  if (extras.if_mod_revision) {
    pb::TxnRequest txn = IfModRevision(put.key(), *extras.if_mod_revision);
    *txn.add_success()->mutable_request_put() = put;
    const auto answer = session.Call(client::kTxn, txn);
    if (!answer.ok()) return {Fail(answer), answer.outcome};
    if (!answer.response.succeeded()) {
      return {FailConflict(put.key(), *extras.if_mod_revision, answer.response),
              client::WriteOutcome::kNotDone};
    }
    if (answer.response.responses_size() > 0) shown = answer.response.responses(0).response_put();
    *shown.mutable_header() = answer.response.header();
  } else {
    const auto answer = session.Call(client::kPut, put);
    if (extras.keep_ttl && Message(answer.status) == api::Error::kKeyNotFound.text) {
      return {Fail(kKeyNotFound, fmt::format("key {} not found, so it has no TTL to keep; to "
                                             "create it, use --ttl instead of --keep-ttl",
                                             GoQuoted(put.key()))),
              client::WriteOutcome::kNotDone};
    }
    if (!answer.ok()) return {Fail(answer), answer.outcome};
    shown = answer.response;
  }
  Print(*Show(shown, session.style()));
  return {kOk, client::WriteOutcome::kDone};
}

// Implements --ttl with the etcd API: grants a lease, then writes the key with that lease.
int PutWithOwnLease(const Session& session, pb::PutRequest put, const PutExtras& extras) {
  pb::LeaseGrantRequest grant;
  grant.set_ttl(extras.ttl_seconds.value_or(0));
  const auto lease = session.Call(client::kLeaseGrant, grant);
  if (!lease.ok()) {
    return Fail(ExitCodeOf(WithOutcome(ErrorDetails::OUTCOME_NOT_APPLIED, lease.status)),
                "cannot grant a lease, so the key was not written: " +
                    (Quirks().terse_errors ? Text(lease.status)
                                           : ErrorText(lease.status, client::WriteOutcome::kNotDone,
                                                       lease.endpoint)));
  }
  put.set_lease(lease.response.id());
  const PutResult result = SendEtcdPut(session, put, extras);
  // Keep the lease if the put may have happened, because a revocation would delete the key.
  if (result.outcome == client::WriteOutcome::kNotDone) {
    pb::LeaseRevokeRequest revoke;
    revoke.set_id(put.lease());
    session.Call(client::kLeaseRevoke, revoke);  // If this fails, the lease expires anyway.
  }
  return result.code;
}

absl::StatusOr<std::string> ValueFromStdin() {
  // Don't block on standard input if the user has simply forgotten the value.
  std::string value;
  if (Quirks().stdin_is_always_read || isatty(STDIN_FILENO) == 0) {
    for (int c = 0; (c = getchar_unlocked()) != EOF;) {
      if (value.size() == kInputBytesMax && !Quirks().lenient_input) {
        return OutOfRange("the value on standard input is larger than {} MiB",
                          kInputBytesMax >> 20);
      }
      value += static_cast<char>(c);
    }
    if (std::ferror(stdin) != 0) return absl::ErrnoToStatus(errno, "cannot read standard input");
  }
  if (!value.empty()) return value;
  if (Quirks().terse_errors) {
    return InvalidArgument("put command needs 1 argument and input from stdin or 2 arguments");
  }
  return InvalidArgument(
      "put needs a value, as an argument or piped to standard input; use \"\" for an empty value");
}

Outcome RunPut(const PutArguments& arguments, const PutExtras& extras) {
  ASSIGN_OR_RETURN(pb::PutRequest put, PutRequestFrom(arguments));
  RETURN_IF_ERROR(ApplyPutExtras(extras, put));
  if (LacksValue(arguments)) {
    ASSIGN_OR_RETURN(*put.mutable_value(), ValueFromStdin());
  }
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::PutResponse()));
  if (const std::optional<int> code = TryNativePut(session, put, extras)) return *code;
  if (extras.ttl_seconds) return PutWithOwnLease(session, std::move(put), extras);
  return SendEtcdPut(session, put, extras).code;
}

struct EtcdctlPutArguments : PutArguments {
  std::optional<int64_t> ttl =
      Bind(&ttl, "ttl", "attach a new lease that expires after this many seconds");
};

Outcome PutAsEtcdctl(const EtcdctlPutArguments& arguments) {
  return RunPut(arguments, {.ttl_seconds = arguments.ttl});
}

Outcome PutKey(const PutCommandArguments& arguments) {
  ASSIGN_OR_RETURN(const PutExtras extras, PutExtrasFrom(arguments));
  return RunPut(arguments, extras);
}

}  // namespace

absl::StatusOr<PutExtras> PutExtrasFrom(const PutCommandArguments& arguments) {
  PutExtras extras{.keep_ttl = arguments.keep_ttl, .if_mod_revision = arguments.if_mod_revision};
  if (arguments.if_absent) {
    if (extras.if_mod_revision) {
      return InvalidArgument("--if-absent cannot be combined with --if-mod-revision");
    }
    extras.if_mod_revision = 0;
  }
  if (arguments.ttl) {
    ASSIGN_OR_RETURN(extras.ttl_seconds, ParseTtlSeconds(*arguments.ttl));
  }
  return extras;
}

absl::Status ApplyPutExtras(const PutExtras& extras, pb::PutRequest& put) {
  const bool names_lease = put.lease() != 0 || put.ignore_lease();
  if (extras.ttl_seconds && *extras.ttl_seconds < 1) {
    return InvalidArgument("--ttl must be at least 1 second");
  }
  if (extras.ttl_seconds && names_lease) {
    return InvalidArgument(
        "--ttl grants a new lease, so it cannot be combined with --lease or --ignore-lease");
  }
  if (extras.keep_ttl && (names_lease || extras.ttl_seconds)) {
    return InvalidArgument("--keep-ttl cannot be combined with --ttl, --lease or --ignore-lease");
  }
  if (extras.keep_ttl && extras.if_mod_revision == 0) {
    return InvalidArgument("--keep-ttl needs an existing key; to create one, use --ttl instead");
  }
  if (extras.keep_ttl) put.set_ignore_lease(true);
  return absl::OkStatus();
}

Command PutCommand() {
  Command put{
      .name = "put",
      .summary = "Set the value of a key",
      .arguments = "<key> [value]",
      .text =
          "Reads the value from standard input if it is not given. Put `--` before a key or "
          "value that\nbegins with a dash.",
      .run = PutAsEtcdctl,
      .suggested_for = {"set"}};
  if (Quirks().basic_key_commands) return put;
  put.run = PutKey;
  put.text =
      "Reads the value from standard input if it is not given. Put `--` before a key or\n"
      "value that begins with a dash. A put without --ttl or --keep-ttl removes the\n"
      "key's TTL. The exit code is 9 if the --if-absent or --if-mod-revision condition\n"
      "isn't met.\n\n"
      "Examples:\n"
      "  kvctl put greeting hello\n"
      "  kvctl put config < config.json\n"
      "  kvctl put session/ann online --ttl 30s\n"
      "  kvctl put owner ann --if-absent\n"
      "  kvctl put owner bob --if-mod-revision 42   # see `kvctl get owner -w table`\n"
      "  kvctl put offset -- -5\n"
      "  kvctl put greeting hi --prev-kv -w json";
  return put;
}

}  // namespace kv::kvctl
