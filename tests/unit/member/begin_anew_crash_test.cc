// The disk of a removed member becomes a blank disk and joins again. The test interrupts this at
// every disk operation. The next start must end with a member under the uuid that was chosen first,
// and with one copy of the old data, which is deleted once the new member votes.
#include <fmt/format.h>

#include <catch2/catch_test_macros.hpp>
#include <iostream>
#include <memory>
#include <optional>
#include <string>

#include "base/status.h"
#include "server/member/node.h"
#include "storage/disk/files.h"
#include "tests/support/crash.h"
#include "tests/support/fault_disk.h"
#include "tests/support/seed.h"
#include "tests/unit/member/fake_platform.h"
#include "tests/unit/member/hub_network.h"
#include "tests/unit/member/recording_hooks.h"
#include "tests/unit/storage/says.h"

namespace kv::test {
namespace {

using cluster::State;

const std::string kIdentity = "/data/identity";
constexpr MemberId kOldMember = 0x99;

// The process of the only slot, which founds a cluster alone.
class LonePod {
 public:
  LonePod(FaultDisk& disk, uint64_t seed) : disk_(disk), runtime_(seed) {
    NodeConfig config;
    config.member.name = "kvd-0";
    config.storage.data_dir = "/data";
    config.member.discovery.emplace();
    config.member.discovery->pod_prefix = "kvd";
    config.member.discovery->pod_urls = [](const std::string& name) {
      return std::vector<std::string>{"http://" + name + ":2380"};
    };
    config.member.discovery->may_bootstrap_alone = true;
    config.member.desired = &desired_;
    config.member.names = &names_;
    config.member.peer_urls = {"http://kvd-0:2380"};
    config.member.client_urls = {"http://kvd-0:2379"};
    config.storage.memtable_bytes = size_t{64} << 10;
    config.storage.block_cache_bytes = size_t{1} << 20;
    config.storage.record_cache_bytes = size_t{64} << 10;
    network_ = std::make_unique<HubNetwork>(&hub_, "http://kvd-0:2380");
    node_ = std::make_unique<Node>(runtime_, *network_, disk.env(), hooks_, std::move(config));
    node_->Start([this](absl::Status status) { started_ = std::move(status); });
  }

  // Describes the problem, unless the member leads and none of its old data is left.
  std::string AwaitNewLife() {
    const auto over = [this] { return started_.has_value() || !hooks_.fatal.empty(); };
    if (!runtime_.RunUntil(over, absl::Seconds(60))) {
      const MembershipStatus node_status = node_->membership_status();
      return "it does not start: " + (node_status.waits.empty() ? "" : node_status.waits.front());
    }
    if (!hooks_.fatal.empty()) return hooks_.fatal;
    if (!started_->ok()) return Describe(*started_);
    const bool gone = runtime_.RunUntil([this] { return Copies() == 0; }, absl::Seconds(30));
    return gone ? "" : "a copy stays although it votes";
  }
  size_t Copies() {
    size_t copies = 0;
    const auto names = ListDirectory(disk_.env(), "/data");
    for (const std::string& name : names.value_or(std::vector<std::string>())) {
      if (name.starts_with("removed-")) ++copies;
    }
    return copies;
  }
  bool RunUntil(State state) {
    return runtime_.RunUntil([this, state] { return Read().state == state; }, absl::Seconds(60));
  }
  cluster::Identity Read() { return cluster::ReadIdentity(disk_.env(), kIdentity).value().value(); }

 private:
  FaultDisk& disk_;
  FakeRuntime runtime_;
  Hub hub_{&runtime_};
  FakeDesired desired_{1};
  FakeNames names_{{"kvd-0"}};
  std::unique_ptr<HubNetwork> network_;
  std::optional<absl::Status> started_;
  RecordingHooks hooks_;
  std::unique_ptr<Node> node_;
};

// Prepares the disk of a removed member, which also has an older copy of its data.
void LayDownRemoved(FaultDisk& disk) {
  Must(CreateDirectories(disk.env(), "/data/member/log"));
  Must(WriteFileAtomically(disk.env(), "/data/member/STATE", "old"));
  Must(CreateDirectories(disk.env(), "/data/removed-11"));
  cluster::Identity identity;
  identity.state = State::kRemoved;
  identity.node_uuid = cluster::MakeNodeUuid(1, 1);
  identity.next_uuid = cluster::MakeNodeUuid(2, 2);
  identity.cluster_id = 7;
  identity.member_id = kOldMember;
  identity.name = "kvd-0";
  Must(cluster::WriteIdentity(disk.env(), kIdentity, identity));
}

TEST_CASE("a removed disk keeps one copy of what it held until it votes again") {
  FaultDisk disk;
  LayDownRemoved(disk);
  LonePod lone(disk, 1);
  REQUIRE(lone.RunUntil(State::kBlank));
  CHECK(lone.Copies() == 1);
  CHECK(ReadFile(disk.env(), fmt::format("/data/removed-{:x}/STATE", kOldMember)).value() == "old");
  CHECK(lone.AwaitNewLife() == "");
}

TEST_CASE("wherever a removed disk's new life is cut, the next start goes on with it") {
  const size_t stride = CrashStride(3);
  const uint64_t seed = test::Seed() + 700;
  FaultDisk disk;
  LayDownRemoved(disk);
  const size_t prepared = disk.operations();
  {
    LonePod lone(disk, seed);
    REQUIRE(lone.AwaitNewLife() == "");
  }
  const Judge judge = [&](FaultDisk& after, size_t operations) -> Verdict {
    if (operations < prepared) return {};
    LonePod lone(after, seed + operations);
    std::string failure = lone.AwaitNewLife();
    const cluster::Identity identity = lone.Read();
    if (failure.empty() && identity.node_uuid != cluster::MakeNodeUuid(2, 2)) {
      failure = "it is another disk than it chose to be";
    }
    if (failure.empty() && (identity.cluster_id == 7 || identity.member_id == kOldMember)) {
      failure = "it came back under its old id";
    }
    return {.failure = failure, .found = identity.node_uuid};
  };
  const CutCount count = CutEverywhere("new life", disk.trace(), seed, stride, judge);
  CHECK(count.cuts > 20);
  std::cout << fmt::format("a removed disk's new life: {} operations, {} cuts, {} of them twice\n",
                           disk.operations() - prepared, count.cuts, count.nested);
}

}  // namespace
}  // namespace kv::test
