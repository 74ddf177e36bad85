#include <fmt/format.h>

#include <deque>
#include <future>

#include "client/cpp/lease_keeper.h"
#include "client/kvctl/keys/commands.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"
#include "proto/etcd/errors.h"
#include "proto/kvd/v1/browse.pb.h"

namespace kv::kvctl {
namespace {

using OwnersPage = kvd::v1::LeaseOwnersResponse;
constexpr client::Method<kvd::v1::LeaseOwnersRequest, OwnersPage> kLeaseOwners{
    "/kvd.v1.Browse/LeaseOwners", client::Kind::kRead};
constexpr size_t kRevokesInFlight = 256;

void WarnOfLeasesWithoutOwner(const Session& session) {
  const OwnersPage all = session.Call(kLeaseOwners, {}).response;
  for (const OwnersPage::Owner& owner : all.owners()) {
    if (!owner.name().empty()) continue;
    Warn(
        fmt::format("--owner skips leases that have no owner (currently {}); they were granted "
                    "without authentication, by etcd, or before cluster version 2",
                    owner.leases()));
  }
}

// Calls `visit` for each page of the leases of user `owner`, or, if `owner` is empty, for the lease
// counts of all users. Returns the response header of a linearizable read made before the first
// page.
absl::StatusOr<pb::ResponseHeader> VisitOwners(
    const Session& session, const std::string& owner,
    const std::function<absl::Status(const OwnersPage&)>& visit) {
  // The Browse service reads local state. Do a linearizable read first, so that the member has
  // applied all earlier grants.
  const auto fresh = session.Call(client::kLeaseTimeToLive, {});
  RETURN_IF_ERROR(StatusOf(fresh));
  if (!owner.empty()) WarnOfLeasesWithoutOwner(session);
  kvd::v1::LeaseOwnersRequest request;
  request.set_owner(owner);
  while (true) {
    const auto page = session.Call(kLeaseOwners, request);
    if (absl::IsUnimplemented(page.status)) {
      return absl::UnimplementedError(
          page.endpoint + " does not track lease owners; this command requires a kvd server");
    }
    RETURN_IF_ERROR(StatusOf(page));
    RETURN_IF_ERROR(visit(page.response));
    if (!page.response.has_next()) return fresh.response.header();
    request.set_from(page.response.next());
  }
}

// Revokes a page of leases and counts them in `revoked`, skipping any that no longer exist.
absl::Status RevokePage(const Session& session, const OwnersPage& page, int64_t& revoked) {
  using Answer = client::CallResult<pb::LeaseRevokeResponse>;
  std::deque<std::future<Answer>> in_flight;
  int next = 0;
  while (next < page.ids_size() || !in_flight.empty()) {
    while (next < page.ids_size() && in_flight.size() < kRevokesInFlight) {
      pb::LeaseRevokeRequest request;
      request.set_id(page.ids(next++));
      in_flight.push_back(
          session.rpc()->Start(client::kLeaseRevoke, request, session.call_options()));
    }
    const Answer answer = in_flight.front().get();
    in_flight.pop_front();
    if (absl::IsNotFound(answer.status)) continue;
    if (!answer.ok()) {
      return Reworded(answer.status,
                      ErrorText(answer) + "; run the command again to revoke the rest");
    }
    ++revoked;
  }
  return absl::OkStatus();
}

struct LeaseRevokeArguments : Arguments {
  std::string owner = Bind(&owner, "owner", "revoke all leases owned by this user (requires root)");
};

Outcome RevokeLeasesOfOwner(const LeaseRevokeArguments& arguments) {
  if (!arguments.rest.empty()) {
    return InvalidArgument("specify either a lease ID or --owner, not both");
  }
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const std::string name = PrintableName(arguments.owner);
  RETURN_IF_ERROR(session.Confirm("Revoke all leases of user " + name + ", and delete their keys"));
  int64_t revoked = 0;
  const auto revoke = [&](const OwnersPage& page) { return RevokePage(session, page, revoked); };
  RETURN_IF_ERROR(VisitOwners(session, arguments.owner, revoke).status());
  PrintResult(arguments, fmt::format("revoked {} leases of user {}\n", revoked, name),
              {{"revoked", revoked}});
  return kOk;
}

Outcome ListLeaseOwners(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::OpenForReport(arguments));
  const auto print = [&arguments](const OwnersPage& page) {
    PrintResult(arguments, " LEASES  OWNER\n", {});
    for (const OwnersPage::Owner& owner : page.owners()) {
      const std::string name = owner.name().empty() ? "(none)" : PrintableName(owner.name());
      PrintResult(arguments, fmt::format("{:7}  {}\n", owner.leases(), name),
                  {{"owner", owner.name()}, {"leases", owner.leases()}});
    }
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(VisitOwners(session, /*owner=*/"", print).status());
  return kOk;
}

absl::StatusOr<int64_t> LeaseIdFrom(const Arguments& arguments) {
  if (arguments.rest.size() != 1) {
    return InvalidArgument("{} command needs a lease ID as argument", arguments.path);
  }
  if (auto id = ParseNumber<int64_t>(arguments.rest[0], 16)) return *id;
  return InvalidArgument("bad lease ID \"{}\"; expected a hexadecimal number", arguments.rest[0]);
}

Outcome GrantLease(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const int64_t ttl, ParseTtlSeconds(arguments.rest[0]));
  pb::LeaseGrantRequest request;
  request.set_ttl(ttl);
  return CallAndShow(Session::Open(arguments), client::kLeaseGrant, request);
}

Outcome RevokeLease(const LeaseRevokeArguments& arguments) {
  if (!arguments.owner.empty()) return RevokeLeasesOfOwner(arguments);
  ASSIGN_OR_RETURN(const int64_t id, LeaseIdFrom(arguments));
  pb::LeaseRevokeRequest request;
  request.set_id(id);
  return CallAndShow(
      Session::Open(arguments), client::kLeaseRevoke, request,
      [&id](const pb::LeaseRevokeResponse& r) { return RevokedLease{.id = id, .response = r}; });
}

struct TimeToLiveArguments : Arguments {
  bool keys = Bind(&keys, "keys", "also list the keys attached to the lease");
};

Outcome ShowTimeToLive(const TimeToLiveArguments& arguments) {
  ASSIGN_OR_RETURN(const int64_t id, LeaseIdFrom(arguments));
  pb::LeaseTimeToLiveRequest request;
  request.set_id(id);
  request.set_keys(arguments.keys);
  return CallAndShow(Session::Open(arguments), client::kLeaseTimeToLive, request,
                     [&request](const pb::LeaseTimeToLiveResponse& r) {
                       return LeaseTimeLeft{.with_keys = request.keys(), .response = r};
                     });
}

struct LeaseListArguments : Arguments {
  std::string owner = Bind(&owner, "owner", "list the leases owned by this user (requires root)");
};

Outcome ListLeases(const LeaseListArguments& arguments) {
  if (arguments.owner.empty()) {
    return CallAndShow(Session::Open(arguments), client::kLeaseLeases, {});
  }
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  pb::LeaseLeasesResponse list;
  RETURN_IF_ERROR(session.CanShow(list));
  const auto add = [&list](const OwnersPage& page) {
    for (const int64_t id : page.ids()) list.add_leases()->set_id(id);
    return absl::OkStatus();
  };
  ASSIGN_OR_RETURN(*list.mutable_header(), VisitOwners(session, arguments.owner, add));
  Print(*Show(list, session.style()));
  return kOk;
}

// Renews the lease until it expires or is revoked.
int RenewUntilGone(const Session& session, int64_t id) {
  bool renewed = false;
  const auto print = [&](const pb::LeaseKeepAliveResponse& response) {
    renewed = true;
    Print(*Show(response, session.style()));
    FlushOutput().IgnoreError();
  };
  client::LeaseKeeper keeper(session.rpc(), id, {.call = session.call_options(), .renewed = print});
  const absl::Status end = keeper.Wait();
  if (!renewed && end.code() != absl::StatusCode::kNotFound) {
    return Fail(ExitCodeOf(end, kBadConnection), Text(end));
  }
  if (session.style().format == Format::kSimple) {
    Print(fmt::format("lease {:016x} expired or revoked.\n", id));
  }
  return kOk;
}

struct KeepAliveArguments : Arguments {
  bool once = Bind(&once, "once", "renew the lease once and exit");
};

Outcome KeepLeaseAlive(const KeepAliveArguments& arguments) {
  ASSIGN_OR_RETURN(const int64_t id, LeaseIdFrom(arguments));
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  RETURN_IF_ERROR(session.CanShow(pb::LeaseKeepAliveResponse()));
  if (!arguments.once) return RenewUntilGone(session, id);
  auto answer = client::RenewLease(session.rpc(), id, session.call_options());
  if (!answer.ok()) return Fail(ExitCodeOf(answer.status, kBadConnection), ErrorText(answer));
  if (answer.response.ttl() <= 0) {
    const Exit code = Quirks().etcd_exit_codes ? kBadConnection : kError;
    return Fail(code, api::Error::kLeaseNotFound.text);
  }
  Print(*Show(answer.response, session.style()));
  return kOk;
}

}  // namespace

Command LeaseCommand() {
  return {
      .name = "lease",
      .summary = "Manage leases, which give keys a time to live (TTL)",
      .text = "A key written with --lease is deleted when the lease expires or is revoked.",
      .children = {
          {.name = "grant",
           .summary = "Create a lease and print its ID",
           .arguments = "<ttl>",
           .text = "The TTL is in seconds.\n\nExamples:\n  kvctl lease grant 60",
           .run = WithUsageCheck(GrantLease)},
          {.name = "revoke",
           .summary = "Revoke a lease and delete its keys",
           .arguments = "<leaseID>",
           .text = "Examples:\n  kvctl lease revoke 694d6ee9ac06945d\n  kvctl lease revoke "
                   "--owner shop",
           .run = RevokeLease},
          {.name = "timetolive",
           .summary = "Show a lease's remaining TTL",
           .arguments = "<leaseID>",
           .text = "Examples:\n  kvctl lease timetolive 694d6ee9ac06945d --keys",
           .run = ShowTimeToLive},
          {.name = "list", .summary = "List your leases (all leases for root)", .run = ListLeases},
          {.name = "owners",
           .summary = "Count leases by owner (requires root)",
           .run = WithUsageCheck(ListLeaseOwners)},
          {.name = "keep-alive",
           .summary = "Keep renewing a lease for as long as it exists",
           .arguments = "<leaseID>",
           .text = "Examples:\n"
                   "  kvctl lease keep-alive 694d6ee9ac06945d\n"
                   "  kvctl lease keep-alive --once 694d6ee9ac06945d",
           .run = KeepLeaseAlive},
      }};
}

}  // namespace kv::kvctl
