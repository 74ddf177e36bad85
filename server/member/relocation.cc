#include "server/member/relocation.h"

#include <algorithm>
#include <functional>
#include <iterator>

namespace kv {
namespace {

std::vector<std::string> PeerUrlsOf(const std::vector<cluster::ListedMember>& members) {
  std::vector<std::string> urls;
  for (const cluster::ListedMember& member : members)
    std::ranges::copy(member.peer_urls, std::back_inserter(urls));
  return urls;
}

}  // namespace

std::vector<cluster::ListedMember> ListedPeers(const MemberOptions& config,
                                               const std::vector<cluster::ListedMember>& members) {
  if (!config.discovery) return config.initial_cluster;
  if (!config.discovery->in_stateful_set()) return config.discovery->join_list;
  // Derive the URLs from the pod names, because the namespace may have changed.
  std::vector<cluster::ListedMember> pods;
  for (const cluster::ListedMember& member : members) {
    if (cluster::PodOrdinal(config.discovery->pod_prefix, member.name))
      pods.push_back(config.discovery->Pod(member.name));
  }
  return pods;
}

void UpdateReplacedUrls(const MemberOptions& config, const std::vector<std::string>& own_urls,
                        const raft::Members& members, const cluster::Ancestors& ancestors,
                        cluster::Identity& identity) {
  const std::vector<cluster::ListedMember> known = cluster::OthersOf(members, 0);
  std::vector<std::string> recorded = PeerUrlsOf(known);
  const std::vector<std::string> listed = PeerUrlsOf(ListedPeers(config, known));
  const auto is_own = std::bind_front(HasAddress, own_urls);
  const auto is_new_peer_url = [&](const std::string& url) {
    return !is_own(url) && !HasAddress(recorded, url) && !HasAddress(identity.listed_urls, url);
  };
  // If both this member and a peer have new addresses, the cluster may be a copy, so stop dialing
  // the recorded addresses. Those that are still configured are unblocked again below.
  const bool has_moved = !std::ranges::all_of(identity.published_urls, is_own);
  if (has_moved && std::ranges::any_of(listed, is_new_peer_url)) {
    // Also block the addresses of the clusters that this one descends from, because after a forced
    // recovery the original members usually still use them.
    for (const cluster::Ancestor& ancestor : ancestors.clusters()) {
      std::ranges::copy(PeerUrlsOf(cluster::OthersOf(cluster::MembersIn(ancestor), 0)),
                        std::back_inserter(recorded));
    }
    for (const std::string& url : recorded) {
      if (!HasAddress(identity.replaced_urls, url)) identity.replaced_urls.push_back(url);
    }
  }
  std::erase_if(identity.replaced_urls,
                [&](const std::string& url) { return is_own(url) || HasAddress(listed, url); });
  identity.listed_urls = listed;
}

}  // namespace kv
