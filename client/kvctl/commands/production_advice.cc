#include "client/kvctl/commands/production_advice.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <map>

#include "base/status.h"
#include "base/url.h"

namespace kv::kvctl {
namespace {

bool RunsInPod(const kvd::v1::MemberStatus& member) {
  return !member.settings().kubernetes_statefulset().empty();
}

void AdviseOnVoters(const etcdserverpb::MemberListResponse& list, bool in_pods,
                    std::vector<Advice>& advice) {
  std::map<std::string, int> hosts;
  int voters = 0;
  for (const etcdserverpb::Member& member : list.members()) {
    if (member.islearner() || member.peerurls().empty()) continue;
    ++voters;
    const absl::StatusOr<Url> url = ParseUrlOrSocket(member.peerurls(0));
    if (url.ok()) ++hosts[url->IsLocal() ? "localhost" : url->host];
  }
  if (voters < 3 || voters % 2 == 0) {
    advice.push_back(
        {"voters", fmt::format("the number of voters is {}; {} 3 or 5", voters,
                               in_pods ? "set the Helm value replicaCount to" : "run")});
  }
  for (const auto& [host, count] : hosts) {
    if (count == 1) continue;
    advice.push_back(
        {"machines", fmt::format("{} voters run on {}; give each its own machine", count, host)});
  }
}

// Reports voters that share a Kubernetes node. Their peer URLs don't reveal that, because each pod
// has its own host name.
void AdviseOnNodes(const kvd::v1::ClusterStatusResponse& cluster, std::vector<Advice>& advice) {
  std::map<std::string, std::vector<std::string>> nodes;
  for (const kvd::v1::MemberStatus& member : cluster.members()) {
    if (member.voter()) nodes[member.settings().kubernetes_node()].push_back(member.name());
  }
  for (const auto& [node, names] : nodes) {
    if (node.empty() || names.size() == 1) continue;
    advice.push_back(
        {"machines", fmt::format("{} voters run on node {}; provide a node for each voter, then "
                                 "set the Helm value spread.mode=hard; a pod with a local volume "
                                 "moves only if you replace that volume ({})",
                                 names.size(), node, fmt::join(names, ", "))});
  }
}

void AdviseOnSettings(const kvd::v1::ClusterStatusResponse& cluster, std::vector<Advice>& advice) {
  // Maps each (topic, text) to the members it applies to, so that it is reported only once.
  std::map<std::pair<std::string, std::string>, std::vector<std::string>> findings;
  for (const kvd::v1::MemberStatus& member : cluster.members()) {
    const auto expect = [&](bool good, const char* topic, const std::string& text) {
      if (!good) findings[{topic, text}].push_back(member.name());
      return good;
    };
    if (!expect(member.has_settings(), "unknown",
                "cannot check the settings of a member that is down"))
      continue;
    const kvd::v1::MemberSettings& settings = member.settings();
    // For a pod, name the Helm value instead of the flag, because the chart sets these flags itself
    // and rejects them in `config`.
    const auto set = [&](const std::string& flags, const std::string& value) {
      return "; set " + (RunsInPod(member) ? "the Helm value " + value : flags);
    };
    const std::string in_order =
        " as in docs/operate/kubernetes-security.md#secure-a-running-application";
    expect(settings.authenticates_peers(), "peers",
           "the peer port accepts unauthenticated connections" +
               set("--peer-secret-file", "peer.secretName"));
    expect(settings.client_tls(), "tls",
           "clients connect without TLS" +
               set("--cert-file and --key-file, and use https:// URLs", "tls.client" + in_order));
    expect(settings.authenticates_clients(), "login",
           "client authentication is disabled" +
               set("--auth-root-password-file", "auth.enabled=true" + in_order));
    expect(settings.auto_compaction(), "compaction",
           "the history grows until a client compacts it" +
               set("--auto-compaction-retention=1h", "config.auto-compaction-retention=1h") +
               ", unless the client is Kubernetes");
    if (!expect(member.has_backup(), "backup",
                "there is no continuous backup" + set("--backup-url", "backup.url")))
      continue;
    expect(member.backup().encrypted(), "backup-key",
           "the backup is not encrypted" + set("--backup-key-file", "backup.secretName"));
  }
  for (const auto& [what, names] : findings) {
    advice.push_back({what.first, fmt::format("{} ({})", what.second, fmt::join(names, ", "))});
  }
}

}  // namespace

std::vector<Advice> ProductionAdvice(
    const etcdserverpb::MemberListResponse& list,
    const absl::StatusOr<kvd::v1::ClusterStatusResponse>& cluster) {
  std::vector<Advice> advice;
  if (list.members().empty()) return advice;  // The cluster has not answered.
  const bool in_pods = cluster.ok() && std::ranges::any_of(cluster->members(), RunsInPod);
  AdviseOnVoters(list, in_pods, advice);
  if (!cluster.ok()) {
    advice.push_back(
        {"unknown", fmt::format("the settings were not checked: {}", Message(cluster.status()))});
    return advice;
  }
  AdviseOnNodes(*cluster, advice);
  AdviseOnSettings(*cluster, advice);
  if (cluster->has_backup() && cluster->backup().verified_time() == 0) {
    advice.push_back({"verification",
                      fmt::format("the backup has never been verified; run `kvctl backup verify`{}",
                                  in_pods ? " in a pod" : "")});
  }
  for (const kvd::v1::Problem& problem : cluster->problems()) {
    advice.push_back({"problems", problem.summary() + "; see `kvctl status`"});
  }
  return advice;
}

}  // namespace kv::kvctl
