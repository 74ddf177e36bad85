#include <fmt/ranges.h>

#include <type_traits>

#include "client/cpp/admin_methods.h"
#include "client/kvctl/cli/etcd_quirks.h"
#include "client/kvctl/cluster/commands.h"
#include "client/kvctl/remote/requests.h"
#include "client/kvctl/remote/session.h"

namespace kv::kvctl {
namespace {

Outcome ListMembers(const ConsistencyArguments& arguments) {
  ASSIGN_OR_RETURN(const bool serializable, Serializable(arguments.consistency));
  pb::MemberListRequest request;
  request.set_linearizable(!serializable);
  return CallAndShow(Session::Open(arguments), client::kMemberList, request);
}

struct PeerUrlArguments : Arguments {
  std::string peer_urls =
      Bind(&peer_urls, "peer-urls", "comma-separated URLs at which peers reach the member");
};

absl::StatusOr<std::vector<std::string>> PeerUrls(const PeerUrlArguments& arguments) {
  std::vector<std::string> urls = SplitAtCommas(arguments.peer_urls);
  if (urls.empty()) return InvalidArgument("member peer urls not provided");
  return urls;
}

// Warns if `id` is the last member that runs the old release. Removing it raises the cluster
// version, after which no rollback is possible.
void WarnIfRollbackEnds(const Session& session, uint64_t id) {
  const auto cluster = session.Call(client::kClusterStatus, {}).response;
  const auto& awaited = cluster.upgrade().waits_for();
  for (const kvd::v1::MemberStatus& member : cluster.members()) {
    if (member.id() != id || awaited.size() != 1 || awaited[0] != member.name()) continue;
    Warn(
        fmt::format("the upgrade is waiting only for {}, so you cannot roll back after removing it",
                    member.name()));
  }
}

absl::Status ConfirmRemoval(const Session& session, uint64_t id) {
  WarnIfRollbackEnds(session, id);
  if (!session.asks()) return absl::OkStatus();
  std::string label = fmt::format("{:x}", id);
  const auto list = session.Call(client::kMemberList, pb::MemberListRequest());
  for (const pb::Member& member : list.response.members()) {
    if (member.id() != id || member.name().empty()) continue;
    label = fmt::format("{} ({:x})", member.name(), id);
  }
  return session.ConfirmForCluster(fmt::format("Remove member {} from", label));
}

// Calls `method` for the member named on the command line. `change` is the phrase for the success
// message, such as "removed from".
template <typename Method>
Outcome ChangeMember(const Arguments& arguments, const Session& session, const Method& method,
                     typename Method::Request request, std::string_view change) {
  ASSIGN_OR_RETURN(const uint64_t id, session.MemberIdFrom(arguments));
  request.set_id(id);
  if constexpr (std::is_same_v<typename Method::Request, pb::MemberRemoveRequest>) {
    RETURN_IF_ERROR(ConfirmRemoval(session, id));
  }
  return CallAndShow(session, method, request, [&](const auto& response) {
    return Change{.response = response,
                  .text = fmt::format("Member {:16x} {} cluster {:16x}\n", id, change,
                                      response.header().cluster_id())};
  });
}

// Returns the output of `member add`, including the environment variables that start the new
// member.
std::string AddedText(const std::string& name, const pb::MemberAddResponse& response) {
  const pb::Member& added = response.member();
  std::vector<std::string> cluster;
  for (const std::string& url : added.peerurls()) {
    cluster.push_back(fmt::format("{}={}", name, url));
  }
  for (const pb::Member& member : response.members()) {
    // A member without a name has not started yet.
    if (member.id() == added.id() || member.name().empty()) continue;
    for (const std::string& url : member.peerurls()) cluster.push_back(member.name() + "=" + url);
  }
  return fmt::format(
      "Member {0:16x} added{1} to cluster {2:16x}\n\n{6}_NAME=\"{3}\"\n"
      "{6}_INITIAL_CLUSTER=\"{4}\"\n{6}_INITIAL_ADVERTISE_PEER_URLS=\"{5}\"\n"
      "{6}_INITIAL_CLUSTER_STATE=\"existing\"\n",
      added.id(), added.islearner() ? " as learner" : "", response.header().cluster_id(), name,
      fmt::join(cluster, ","), fmt::join(added.peerurls(), ","),
      Quirks().etcd_variables ? "ETCD" : "KVD");
}

struct MemberAddArguments : PeerUrlArguments {
  bool learner = Bind(&learner, "learner", "add the member as a non-voting learner");
};

Outcome AddMember(const MemberAddArguments& arguments) {
  if (arguments.rest.empty()) return InvalidArgument("member name not provided");
  if (arguments.rest.size() > 1) return InvalidArgument("too many arguments");
  ASSIGN_OR_RETURN(std::vector<std::string> urls, PeerUrls(arguments));
  pb::MemberAddRequest request;
  for (const std::string& url : urls) request.add_peerurls(url);
  request.set_islearner(arguments.learner);
  return CallAndShow(Session::Open(arguments), client::kMemberAdd, request, [&](const auto& added) {
    return Change{.response = added, .text = AddedText(arguments.rest[0], added)};
  });
}

Outcome RemoveMember(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  // Ask about the peer secret before the removal, because the endpoint may be the removed member.
  const bool has_secret =
      arguments.rest.size() == 1 &&
      session.Call(client::kNodeStatus, kvd::v1::NodeStatusRequest()).response.has_peer_secret();
  Outcome result = ChangeMember(arguments, session, client::kMemberRemove, {}, "removed from");
  if (result.value_or(kError) == kOk && has_secret) {
    fmt::print(stderr,
               "The removed member still knows the peer secret. If you no longer trust its "
               "machine, rotate the secret: see \"kvctl help peer-key\".\n");
  }
  return result;
}

Outcome UpdateMember(const PeerUrlArguments& arguments) {
  ASSIGN_OR_RETURN(std::vector<std::string> urls, PeerUrls(arguments));
  pb::MemberUpdateRequest request;
  for (const std::string& url : urls) request.add_peerurls(url);
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  return ChangeMember(arguments, session, client::kMemberUpdate, request, "updated in");
}

Outcome PromoteMember(const Arguments& arguments) {
  ASSIGN_OR_RETURN(const Session session, Session::Open(arguments));
  return ChangeMember(arguments, session, client::kMemberPromote, {}, "promoted in");
}

}  // namespace

Command MemberCommand() {
  constexpr std::string_view kMemberText =
      "<member> is a name or an ID, as shown by `kvctl member list`.";
  return {
      .name = "member",
      .summary = "Manage cluster membership",
      .children = {
          {.name = "add",
           .summary = "Add a member and print the settings to start it with",
           .arguments = "<name>",
           .text =
               "After adding the member, start it with the same peer URLs. It becomes a voter\n"
               "once it has caught up. With --learner, it doesn't vote until you promote it.\n\n"
               "Examples:\n"
               "  kvctl member add d --peer-urls=http://10.0.0.4:2380\n"
               "  kvctl member add d --peer-urls=http://10.0.0.4:2380 --learner",
           .run = AddMember},
          {.name = "list",
           .summary = "List the members",
           .text =
               "The simple format has these columns: ID, status, name, peer URLs, client URLs,\n"
               "is learner.\n\n"
               "Examples:\n"
               "  kvctl member list -w table\n"
               "  kvctl member list --consistency s   # works without a quorum",
           .run = ListMembers},
          {.name = "promote",
           .summary = "Promote a caught-up learner to a voter",
           .arguments = "<member>",
           .text = kMemberText,
           .run = PromoteMember},
          {.name = "remove",
           .summary = "Remove a member; its process exits and cannot be restarted",
           .arguments = "<member>",
           .text = kMemberText,
           .run = RemoveMember},
          {.name = "update",
           .summary = "Change a member's peer URLs (then restart it with the new URLs)",
           .arguments = "<member>",
           .text = kMemberText,
           .run = UpdateMember}}};
}

}  // namespace kv::kvctl
