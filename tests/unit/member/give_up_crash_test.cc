// A disk gives up its cluster of one, because its settings name another member. The test interrupts
// this at every disk operation. The next start must end with a blank disk. With the earlier
// settings it must serve, whether the old cluster is still there or not.
#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/status.h"
#include "server/member/node.h"
#include "storage/disk/files.h"
#include "tests/support/crash.h"
#include "tests/support/fault_disk.h"
#include "tests/support/seed.h"
#include "tests/unit/member/hub_network.h"
#include "tests/unit/member/recording_hooks.h"

namespace kv::test {
namespace {

enum class MembersFrom { kNowhere, kJoin, kList };

NodeConfig ConfigWith(MembersFrom from) {
  NodeConfig config;
  config.storage.data_dir = "/data";
  config.member.peer_urls = {"http://a:2380"};
  config.member.client_urls = {"http://a:2379"};
  config.storage.memtable_bytes = size_t{64} << 10;
  config.storage.block_cache_bytes = size_t{1} << 20;
  config.storage.record_cache_bytes = size_t{64} << 10;
  if (from != MembersFrom::kNowhere) config.member.name = "a";
  std::vector<cluster::ListedMember>& members = from == MembersFrom::kJoin
                                                    ? config.member.discovery.emplace().join_list
                                                    : config.member.initial_cluster;
  members.push_back({.name = config.member.name, .peer_urls = config.member.peer_urls});
  if (from != MembersFrom::kNowhere)
    members.push_back({.name = "b", .peer_urls = {"http://b:2380"}});
  return config;
}

// Runs a process until it serves or waits. Returns "serves", the state in which it waits, or its
// error.
std::string StartOnce(FaultDisk& disk, MembersFrom from, uint64_t seed) {
  FakeRuntime runtime(seed);
  Hub hub(&runtime);
  HubNetwork network(&hub, "http://a:2380");
  std::string outcome;
  RecordingHooks hooks;
  Node node(runtime, network, disk.env(), hooks, ConfigWith(from));
  node.Start([&outcome](const absl::Status& status) {
    outcome = status.ok() ? "serves" : Describe(status);
  });
  const auto waits = [&] {
    return from != MembersFrom::kNowhere && !node.membership_status().waits.empty();
  };
  runtime.RunUntil([&] { return !outcome.empty() || !hooks.fatal.empty() || waits(); },
                   absl::Seconds(60));
  if (!hooks.fatal.empty()) return hooks.fatal;
  return outcome.empty() ? std::string(ToString(node.membership_status().state)) : outcome;
}

TEST_CASE("wherever the first start or the giving up is cut, the disk becomes blank") {
  const MembersFrom from = GENERATE(MembersFrom::kJoin, MembersFrom::kList);
  const uint64_t seed = test::Seed() + 900;
  FaultDisk disk;
  REQUIRE(StartOnce(disk, MembersFrom::kNowhere, seed) == "serves");
  REQUIRE(StartOnce(disk, from, seed + 1) == "BLANK");
  const Judge judge = [&](FaultDisk& after, size_t operations) -> Verdict {
    const std::string outcome = StartOnce(after, from, seed + 2 + operations);
    if (outcome != "BLANK") return {.failure = outcome, .found = ""};
    const bool has_data = FileExists(after.env(), "/data/member").value();
    return {.failure = has_data ? "the old data is still in place" : "", .found = ""};
  };
  CHECK(CutEverywhere("giving up", disk.trace(), seed, CrashStride(5), judge).cuts > 20);
}

TEST_CASE("wherever the giving up is cut, the earlier settings give a member that serves") {
  const uint64_t seed = test::Seed() + 950;
  FaultDisk disk;
  REQUIRE(StartOnce(disk, MembersFrom::kNowhere, seed) == "serves");
  const size_t prepared = disk.operations();
  REQUIRE(StartOnce(disk, MembersFrom::kJoin, seed + 1) == "BLANK");
  const Judge judge = [&](FaultDisk& after, size_t operations) -> Verdict {
    if (operations < prepared) return {};
    const std::string outcome = StartOnce(after, MembersFrom::kNowhere, seed + 2 + operations);
    return {.failure = outcome == "serves" ? "" : outcome, .found = ""};
  };
  CHECK(CutEverywhere("going back", disk.trace(), seed, CrashStride(5), judge).cuts > 20);
}

}  // namespace
}  // namespace kv::test
