#include <fmt/format.h>

#include <cstdio>

#include "client/kvctl/cli/session.h"
#include "client/kvctl/commands/commands.h"
#include "client/lease_keeper.h"
#include "proto/etcd/errors.h"

namespace kv::kvctl {
namespace {

absl::StatusOr<int64_t> LeaseIdFrom(const Arguments& arguments, std::string_view what) {
  if (arguments.rest.size() != 1) {
    return InvalidArgument("lease {} command needs a lease ID as argument", what);
  }
  if (auto id = ParseNumber<int64_t>(arguments.rest[0], 16)) return *id;
  return InvalidArgument("bad lease ID \"{}\"; write it in hexadecimal", arguments.rest[0]);
}

Outcome GrantLease(const Arguments& arguments) {
  if (arguments.rest.size() != 1) {
    return InvalidArgument("lease grant command needs a TTL in seconds as argument");
  }
  const auto ttl = ParseNumber<int64_t>(arguments.rest[0]);
  if (!ttl) {
    return InvalidArgument("bad TTL \"{}\"; write it in whole seconds", arguments.rest[0]);
  }
  pb::LeaseGrantRequest request;
  request.set_ttl(*ttl);
  return CallAndShow(Session::Open(arguments), client::kLeaseGrant, request);
}

Outcome RevokeLease(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const int64_t id, LeaseIdFrom(arguments, "revoke"));
  pb::LeaseRevokeRequest request;
  request.set_id(id);
  return CallAndShow(
      Session::Open(arguments), client::kLeaseRevoke, request,
      [&id](const pb::LeaseRevokeResponse& r) { return RevokedLease{.id = id, .response = r}; });
}

Outcome ShowTimeToLive(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const int64_t id, LeaseIdFrom(arguments, "timetolive"));
  pb::LeaseTimeToLiveRequest request;
  request.set_id(id);
  request.set_keys(arguments.keys);
  return CallAndShow(Session::Open(arguments), client::kLeaseTimeToLive, request,
                     [&request](const pb::LeaseTimeToLiveResponse& r) {
                       return LeaseTimeLeft{.with_keys = request.keys(), .response = r};
                     });
}

Outcome ListLeases(const Arguments& arguments) {
  return CallAndShow(Session::Open(arguments), client::kLeaseLeases, pb::LeaseLeasesRequest());
}

// Renews the lease until it expires or is revoked.
int RenewUntilGone(client::Client& to, const Session& session, int64_t id) {
  bool renewed = false;
  client::LeaseKeeper keeper(&to, id,
                             {.left = absl::ZeroDuration(),
                              .call = session.call_options(),
                              .renewed =
                                  [&](const pb::LeaseKeepAliveResponse& response) {
                                    renewed = true;
                                    Print(*Show(response, session.style()));
                                    FlushOutput().IgnoreError();
                                  },
                              .ended = nullptr});
  const absl::Status end = keeper.Wait();
  if (!renewed && end.code() != absl::StatusCode::kNotFound) {
    return Fail(kBadConnection, Text(end));
  }
  if (session.style().format == Format::kSimple) {
    Print(fmt::format("lease {:016x} expired or revoked.\n", id));
  }
  return kOk;
}

Outcome KeepLeaseAlive(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const int64_t id, LeaseIdFrom(arguments, "keep-alive"));
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::LeaseKeepAliveResponse()));
  const std::unique_ptr<client::Client> to = session.Connect();
  if (!arguments.once) return RenewUntilGone(*to, session, id);
  auto answer = client::RenewLease(to.get(), id, session.call_options());
  if (!answer.ok()) return Fail(kBadConnection, ErrorText(answer));
  if (answer.response.ttl() <= 0) {
    return Fail(kBadConnection, api::Error::kLeaseNotFound.text);
  }
  Print(*Show(answer.response, session.style()));
  return kOk;
}

}  // namespace

Command LeaseCommand() {
  return {.name = "lease",
          .group = "Leases",
          .summary = "Manages leases: keys with a time to live (TTL)",
          .text = "A key that is put with --lease is deleted when its lease expires or is revoked.",
          .children = {
              {.name = "grant",
               .summary = "Creates a lease and prints its ID",
               .arguments = "<ttl>",
               .text = "The TTL is in seconds.\n\nExamples:\n  kvctl lease grant 60",
               .run = GrantLease},
              {.name = "revoke",
               .summary = "Revokes a lease and deletes its keys",
               .arguments = "<leaseID>",
               .text = "Examples:\n  kvctl lease revoke 694d6ee9ac06945d",
               .run = RevokeLease},
              {.name = "timetolive",
               .summary = "Prints the remaining time of a lease",
               .arguments = "<leaseID>",
               .text = "Examples:\n  kvctl lease timetolive 694d6ee9ac06945d --keys",
               .flags = {{"keys", &Options::keys, "print the keys of the lease as well"}},
               .run = ShowTimeToLive},
              {.name = "list", .summary = "Lists the IDs of all leases", .run = ListLeases},
              {.name = "keep-alive",
               .summary = "Renews a lease until it expires or is revoked",
               .arguments = "<leaseID>",
               .text = "Examples:\n"
                       "  kvctl lease keep-alive 694d6ee9ac06945d\n"
                       "  kvctl lease keep-alive --once 694d6ee9ac06945d",
               .flags = {{"once", &Options::once, "renew it once and exit"}},
               .run = KeepLeaseAlive},
          }};
}

}  // namespace kv::kvctl
