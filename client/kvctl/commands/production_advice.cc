#include "client/kvctl/commands/production_advice.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <map>

#include "base/status.h"
#include "base/url.h"

namespace kv::kvctl {
namespace {

void AdviseOnVoters(const etcdserverpb::MemberListResponse& list, std::vector<Advice>& advice) {
  std::map<std::string, int> hosts;
  int voters = 0;
  for (const etcdserverpb::Member& member : list.members()) {
    if (member.islearner() || member.peerurls().empty()) continue;
    ++voters;
    const absl::StatusOr<Url> url = ParseUrlOrSocket(member.peerurls(0));
    if (url.ok()) ++hosts[url->IsLocal() ? "localhost" : url->host];
  }
  if (voters < 3 || voters % 2 == 0) {
    advice.push_back({"voters", fmt::format("the number of voters is {}; run 3 or 5", voters)});
  }
  for (const auto& [host, count] : hosts) {
    if (count == 1) continue;
    advice.push_back(
        {"machines", fmt::format("{} voters run on {}; give each its own machine", count, host)});
  }
}

void AdviseOnSettings(const kvd::v1::ClusterStatusResponse& cluster, std::vector<Advice>& advice) {
  std::map<std::pair<std::string, std::string>, std::vector<std::string>> findings;
  for (const kvd::v1::MemberStatus& member : cluster.members()) {
    const auto expect = [&](bool good, const char* topic, const char* text) {
      if (!good) findings[{topic, text}].push_back(member.name());
      return good;
    };
    if (!expect(member.has_settings(), "unknown",
                "a member that is down or runs kvd 0.1.0 reports no settings"))
      continue;
    const kvd::v1::MemberSettings& settings = member.settings();
    expect(settings.authenticates_peers(), "peers",
           "the peer port accepts any caller; set --peer-secret-file");
    expect(settings.client_tls(), "tls",
           "clients connect without TLS; set --cert-file and --key-file, and use https:// URLs");
    expect(settings.authenticates_clients(), "login",
           "clients need no login; set --auth-root-password-file");
    expect(settings.auto_compaction(), "compaction",
           "the history grows until a client compacts it; set --auto-compaction-retention=1h, "
           "unless the client is Kubernetes");
    if (!expect(member.has_backup(), "backup", "there is no continuous backup; set --backup-url"))
      continue;
    expect(member.backup().encrypted(), "backup-key",
           "the backup is not encrypted; set --backup-key-file");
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
  AdviseOnVoters(list, advice);
  if (!cluster.ok()) {
    advice.push_back(
        {"unknown", fmt::format("the settings were not checked: {}", Message(cluster.status()))});
    return advice;
  }
  AdviseOnSettings(*cluster, advice);
  if (cluster->has_backup() && cluster->backup().verified_time() == 0) {
    advice.push_back({"verification", "the backup was never verified; run `kvctl backup verify`"});
  }
  for (const kvd::v1::Problem& problem : cluster->problems()) {
    advice.push_back({"problems", problem.summary() + "; see `kvctl status`"});
  }
  return advice;
}

}  // namespace kv::kvctl
