#include "server/member/relocation.h"

#include <catch2/catch_test_macros.hpp>
#include <string>
#include <vector>

#include "server/replica/forward.h"

namespace kv::test {
namespace {

using Hosts = std::vector<std::string>;

std::vector<std::string> PeerUrlsAt(const Hosts& hosts) {
  std::vector<std::string> urls;
  for (const std::string& host : hosts) urls.push_back("http://" + host + ":2380");
  return urls;
}

// The disk of the first of three members, which were last seen at the hosts a, b and c.
struct MovingDisk {
  MovingDisk() {
    Record({"a", "b", "c"});
    Start({"a", "b", "c"});
  }
  void Record(const Hosts& hosts) {
    for (const MemberId id : members.voters) {
      members.records[id] = Encode(MemberRecord{.name = "m-" + std::to_string(id),
                                                .peer_urls = PeerUrlsAt({hosts.at(id - 1)}),
                                                .client_urls = {},
                                                .node_uuid = {}});
    }
    identity.published_urls = PeerUrlsAt({hosts.front()});
  }
  // Starts at the first of `listed`, and returns the replaced URLs.
  std::vector<std::string> Start(const Hosts& listed) { return StartAt(PeerUrlsAt(listed)); }
  std::vector<std::string> StartAt(const std::vector<std::string>& urls) {
    MemberOptions config;
    for (const std::string& url : urls) config.initial_cluster.push_back({url, {url}});
    UpdateReplacedUrls(config, {urls.front()}, members, ancestors, identity);
    return identity.replaced_urls;
  }

  raft::Members members{.voters = {1, 2, 3}};
  cluster::Ancestors ancestors;
  cluster::Identity identity;
};

TEST_CASE("new addresses for this member and another replace all that the settings don't list") {
  MovingDisk disk;
  SECTION("all move") { CHECK(disk.Start({"x", "y", "z"}) == PeerUrlsAt({"a", "b", "c"})); }
  SECTION("two move") { CHECK(disk.Start({"x", "y", "c"}) == PeerUrlsAt({"a", "b"})); }
  SECTION("one is not listed") { CHECK(disk.Start({"x", "y"}) == PeerUrlsAt({"a", "b", "c"})); }
  SECTION("the disk is from 0.3.0") {
    disk.identity.listed_urls.clear();
    CHECK(disk.Start({"x", "y", "z"}) == PeerUrlsAt({"a", "b", "c"}));
  }
  SECTION("the cluster was recovered") {
    *disk.ancestors.add_clusters() = cluster::MakeAncestor(9, {}, disk.members);
    disk.Record({"a", "b", "d"});
    CHECK(disk.Start({"x", "y", "z"}) == PeerUrlsAt({"a", "b", "d", "c"}));
  }
  SECTION("pods are in another namespace") {
    MemberOptions config;
    config.discovery.emplace().pod_prefix = "m";
    config.discovery->pod_urls = [](const std::string& pod) { return PeerUrlsAt({pod}); };
    UpdateReplacedUrls(config, PeerUrlsAt({"m-1"}), disk.members, {}, disk.identity);
    CHECK(disk.identity.replaced_urls == PeerUrlsAt({"a", "b", "c"}));
  }
}

TEST_CASE("an address stays replaced until the settings list it again") {
  MovingDisk disk;
  disk.Start({"x", "y", "z"});
  disk.Record({"x", "y", "c"});  // The third copy has not started yet.
  CHECK(disk.Start({"x", "y", "z"}) == PeerUrlsAt({"a", "b", "c"}));
  CHECK(disk.Start({"x", "y", "c"}) == PeerUrlsAt({"a", "b"}));
}

TEST_CASE("ordinary changes of the settings replace no address") {
  MovingDisk disk;
  SECTION("this member moves") { CHECK(disk.Start({"x", "b", "c"}).empty()); }
  SECTION("it moves and lists only itself") { CHECK(disk.Start({"x"}).empty()); }
  SECTION("the list is updated before the others move") {
    CHECK(disk.Start({"a", "y", "z"}).empty());
  }
  SECTION("the members swap addresses") { CHECK(disk.Start({"b", "c", "a"}).empty()); }
  SECTION("it is the last to move") {
    disk.Record({"a", "y", "z"});
    SECTION("with an outdated list") { CHECK(disk.Start({"x", "b", "c"}).empty()); }
    SECTION("with the new list") { CHECK(disk.Start({"x", "y", "z"}).empty()); }
  }
  SECTION("TLS is turned on") {
    CHECK(disk.StartAt({"https://a:2380", "https://b:2380", "https://c:2380"}).empty());
  }
}

}  // namespace
}  // namespace kv::test
