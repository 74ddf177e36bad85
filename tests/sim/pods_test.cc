// Scenarios of pods that manage their membership themselves, while the simulated platform scales,
// kills and loses them and a client writes.
#include <catch2/catch_test_macros.hpp>
#include <initializer_list>
#include <memory>

#include "tests/sim/pods.h"
#include "tests/sim/story.h"

namespace kv::sim {
namespace {

using CountKind = cluster::DesiredCount::Kind;
using Numbers = std::initializer_list<uint64_t>;

class PodStory {
 public:
  explicit PodStory(int voters, uint64_t seed = 7,
                    const std::function<void(ClusterOptions&)>& set = {})
      : story_(voters, seed,
               [&](ClusterOptions& options) {
                 options.pods = true;
                 options.thorough = 64;
                 options.raft.max_log_bytes = 20000;  // A member that joins late gets a snapshot.
                 options.flush_log_bytes = 4000;
                 if (set) set(options);
               }),
        pods_(&story_.cluster(), static_cast<uint64_t>(voters)) {
    Write();
  }
  // Waits until the cluster is founded and all members serve.
  void Begin() { AwaitAsWanted(120 * kSecond); }
  ~PodStory() { *writing_ = false; }

  Story& story() { return story_; }
  Pods& pods() { return pods_; }
  SimPlatform& platform() { return cluster().platform(); }
  Cluster& cluster() { return story_.cluster(); }

  // Scales the pods and reports the same count.
  void Scale(uint64_t count) {
    platform().SetCount(count);
    pods_.Scale(count);
  }
  void SetDesired(CountKind kind) {
    cluster::DesiredCount desired;
    desired.kind = kind;
    platform().SetDesired(desired);
  }
  void AwaitAsWanted(Time limit = 60 * kSecond) {
    cluster().Await(
        "the members to match the wanted count", [&] { return pods_.AreAsWanted(); }, limit);
  }
  void AwaitVoters(uint64_t voters) {
    cluster().Await(
        "the wanted voters and standbys", [&] { return pods_.AreAsWanted(voters); }, 120 * kSecond);
  }
  // Changes the pod template, which applies to each process that starts from now on.
  void SetLimit(VoterLimit limit) {
    cluster().configure = [limit](const Host&, NodeConfig& config) {
      config.membership.reconciler.max_voters = limit.max_voters;
      config.membership.reconciler.standby_learners = limit.standbys;
    };
  }
  // Restarts the pods one at a time.
  void RollOut(const std::vector<uint64_t>& slots) {
    for (const uint64_t slot : slots) {
      const Host& host = *pods_.HostOf(slot);
      const uint64_t old = host.process->number;
      pods_.Restart(slot);
      cluster().Await(
          "the new pod", [&] { return host.serving() && host.process->number != old; },
          200 * kSecond);
      story_.RunFor(10 * kSecond);
    }
  }
  std::vector<MemberId> Voters() { return story_.Leader().core().members().voters; }
  // Checks that the history is linearizable and no acknowledged write is lost.
  void Check() {
    *writing_ = false;
    story_.CheckHistory();
  }

 private:
  // Keeps writing through random members.
  void Write() {
    cluster().scheduler().After(200 * kMillisecond, [this, writing = writing_] {
      if (!*writing) return;
      std::vector<Host*> serving;
      for (Host& host : cluster().hosts()) {
        if (host.serving()) serving.push_back(&host);
      }
      if (!serving.empty()) {
        Host* host = serving[cluster().scheduler().Below(serving.size())];
        const std::string number = std::to_string(++writes_);
        story_.AskPut(*host, "k" + std::to_string(writes_ % 5), "v" + number);
      }
      Write();
    });
  }

  Story story_;
  Pods pods_;
  std::shared_ptr<bool> writing_ = std::make_shared<bool>(true);
  uint64_t writes_ = 0;
};

TEST_CASE("members follow the wanted count up and down, each change within a minute") {
  for (uint64_t seed = 1; seed <= 5; ++seed) {
    PodStory story(1, seed);
    story.Begin();
    for (const uint64_t count : Numbers{3, 5, 3, 1, 2, 5, 1}) {
      INFO("seed " << seed << " count " << count);
      story.Scale(count);
      story.AwaitAsWanted();
    }
    CHECK(story.pods().impatient() == 0);
    story.Check();
  }
}

TEST_CASE("a count of 0 stops all pods but removes no member") {
  PodStory story(3);
  story.Begin();
  const std::vector<MemberId> before = story.Voters();
  story.Scale(0);
  story.story().RunFor(200 * kSecond);
  story.Scale(3);
  story.AwaitAsWanted();
  CHECK(story.Voters() == before);
  story.Scale(0);
  story.story().RunFor(30 * kSecond);
  story.Scale(5);
  story.AwaitAsWanted();
  story.Check();
}

TEST_CASE("lost volumes are replaced one after another, and the number of voters stays the same") {
  PodStory story(3);
  story.Begin();
  for (const uint64_t slot : Numbers{0, 2, 1, 0}) {
    const std::vector<MemberId> before = story.Voters();
    story.pods().LoseVolume(slot);
    story.AwaitAsWanted(90 * kSecond);
    const std::vector<MemberId> after = story.Voters();
    CHECK(after.size() == 3);
    CHECK(after != before);
  }
  story.Check();
}

TEST_CASE("after losing two of three volumes the cluster waits, and founds no new one") {
  PodStory story(3);
  story.Begin();
  const std::vector<MemberId> before = story.Voters();
  story.pods().LoseVolume(0);
  story.pods().LoseVolume(1);
  story.story().RunFor(300 * kSecond);
  CHECK(story.cluster().Leader() == nullptr);
  CHECK(story.pods().HostOf(0)->id == 0);
  CHECK(story.pods().HostOf(2)->core().members().voters == before);
  story.Check();
}

TEST_CASE("no member is removed while the count is unknown or denied, or everything is ending") {
  for (const CountKind kind : {CountKind::kUnknown, CountKind::kDenied, CountKind::kEnding}) {
    PodStory story(5);
    story.Begin();
    story.SetDesired(kind);
    story.pods().Scale(3);
    story.story().RunFor(300 * kSecond);
    // Both pods have stopped but are still members.
    CHECK_FALSE(story.pods().Exists(3));
    CHECK_FALSE(story.pods().Exists(4));
    CHECK(story.Voters().size() == 5);
    story.platform().SetCount(3);
    story.AwaitAsWanted(120 * kSecond);
    story.Check();
  }
}

TEST_CASE("an outdated count removes no wanted member") {
  PodStory story(3);
  story.Begin();
  // The reported count is 1 while all three pods run.
  story.platform().SetCount(1);
  story.story().RunFor(200 * kSecond);
  CHECK(story.Voters().size() == 3);
  // The reported count is 3 while two pods get SIGTERM. One stops with a permit, as if to restart.
  // The other must stay, because the quorum needs it.
  story.platform().SetCount(3);
  story.pods().Scale(1);
  story.story().RunFor(50 * kSecond);
  CHECK(story.Voters().size() == 3);
  CHECK(story.pods().permits() == 1);
  CHECK(story.pods().Exists(1) != story.pods().Exists(2));
  story.pods().Scale(3);
  story.AwaitAsWanted();
  story.Check();
}

TEST_CASE("a cluster shrinks to one and grows again while the first pod has a new disk") {
  PodStory story(3);
  story.Begin();
  story.pods().LoseVolume(0);
  story.story().RunFor(2 * kSecond);
  story.Scale(1);
  story.story().RunFor(5 * kSecond);
  CHECK(story.cluster().Leader() != nullptr);
  story.AwaitAsWanted(90 * kSecond);
  story.Scale(3);
  story.AwaitAsWanted();
  story.Check();
}

TEST_CASE("a pod within the count may stay down for any time and remains a member") {
  PodStory story(3);
  story.Begin();
  const std::vector<MemberId> before = story.Voters();
  story.pods().KeepDown(1, true);
  story.pods().Kill(1);
  story.story().RunFor(600 * kSecond);
  CHECK(story.Voters() == before);
  story.pods().KeepDown(1, false);
  story.AwaitAsWanted();
  CHECK(story.Voters() == before);
  story.Check();
}

TEST_CASE("pods that are deleted at the same time stop one after another") {
  for (uint64_t seed = 1; seed <= 5; ++seed) {
    INFO("seed " << seed);
    PodStory story(3, seed);
    story.Begin();
    story.story().RunFor(5 * kSecond);
    for (const uint64_t slot : Numbers{0, 1, 2}) story.pods().Restart(slot);
    story.cluster().Await(
        "three permits", [&] { return story.pods().permits() == 3; }, 100 * kSecond);
    story.AwaitAsWanted();
    CHECK(story.pods().most_stopped() == 1);
    CHECK(story.pods().impatient() == 0);
    story.Check();
  }
}

TEST_CASE("no pod gets a stop permit while another member is down, and unreturned permits expire") {
  PodStory story(3);
  story.Begin();
  story.story().RunFor(5 * kSecond);
  story.pods().KeepDown(1, true);
  story.pods().Kill(1);
  story.story().RunFor(3 * kSecond);
  story.pods().Restart(2);
  story.story().RunFor(60 * kSecond);
  CHECK(story.pods().permits() == 0);
  story.pods().KeepDown(1, false);
  story.cluster().Await("the permit", [&] { return story.pods().permits() == 1; }, 60 * kSecond);
  story.AwaitAsWanted();
  // This pod stops with the permit and stays down. After a minute another pod may get one.
  story.pods().Restart(0);
  story.cluster().Await(
      "the pod to stop", [&] { return !story.pods().HostOf(0)->up(); }, 60 * kSecond);
  story.pods().KeepDown(0, true);
  story.story().RunFor(10 * kSecond);
  CHECK(story.story().Leader().store().maintenance()->has_permit());
  story.cluster().Await(
      "the permit to expire",
      [&] {
        Host* leader = story.cluster().Leader();
        return leader != nullptr && !leader->store().maintenance()->has_permit();
      },
      120 * kSecond);
  story.pods().KeepDown(0, false);
  story.AwaitAsWanted();
  story.Check();
}

TEST_CASE("all pods may stop at once if none can read the count") {
  PodStory story(3);
  story.Begin();
  story.story().RunFor(5 * kSecond);
  story.SetDesired(CountKind::kDenied);
  for (const uint64_t slot : Numbers{0, 1, 2}) {
    story.pods().Restart(slot);
    story.pods().KeepDown(slot, true);
  }
  story.cluster().Await(
      "all pods to stop", [&] { return story.pods().most_stopped() == 3; }, 30 * kSecond);
  for (const uint64_t slot : Numbers{0, 1, 2}) story.pods().KeepDown(slot, false);
  story.AwaitAsWanted();
  story.Check();
}

TEST_CASE("a single pod restarts without waiting and keeps its member id") {
  PodStory story(1);
  story.Begin();
  const std::vector<MemberId> before = story.Voters();
  story.pods().Restart(0);
  story.cluster().Await("the pod to stop", [&] { return !story.pods().Exists(0); }, 10 * kSecond);
  story.AwaitAsWanted(5 * kSecond);
  CHECK(story.Voters() == before);
  story.Check();
}

// The old copy knows of no other member, so no leader or follower could refuse it.
TEST_CASE("an old volume of a single voter does not lead after others have joined") {
  for (const bool others_run : {true, false}) {
    INFO("others run " << others_run);
    PodStory story(1);
    story.Begin();
    story.pods().Kill(0);
    std::unique_ptr<SimDisk> old = story.pods().HostOf(0)->disk->Copy();
    story.Scale(3);
    story.AwaitAsWanted();
    const std::vector<MemberId> before = story.Voters();
    story.story().RunFor(20 * kSecond);
    for (const uint64_t slot : Numbers{1, 2}) {
      story.pods().KeepDown(slot, !others_run);
      if (!others_run) story.pods().Kill(slot);
    }
    story.pods().PutBack(0, std::move(old));
    if (!others_run) story.story().RunFor(300 * kSecond);
    CHECK_FALSE(story.pods().HostOf(0)->serving());
    for (const uint64_t slot : Numbers{1, 2}) story.pods().KeepDown(slot, false);
    story.AwaitAsWanted(120 * kSecond);
    CHECK(story.Voters() != before);
    story.Check();
  }
}

// A pod between two processes has no name, and a chart that is being uninstalled reports no count.
TEST_CASE("an old volume of a single voter waits while the platform reports no members") {
  PodStory story(1);
  story.Begin();
  story.pods().Kill(0);
  std::unique_ptr<SimDisk> old = story.pods().HostOf(0)->disk->Copy();
  story.Scale(3);
  story.AwaitAsWanted();
  story.story().RunFor(20 * kSecond);
  story.SetDesired(CountKind::kDenied);
  for (const uint64_t slot : Numbers{1, 2}) {
    story.pods().KeepDown(slot, true);
    story.pods().Restart(slot);
  }
  story.cluster().Await(
      "the others to stop", [&] { return !story.pods().Exists(1) && !story.pods().Exists(2); },
      300 * kSecond);
  story.pods().PutBack(0, std::move(old));
  story.story().RunFor(60 * kSecond);
  CHECK_FALSE(story.pods().HostOf(0)->serving());
  for (const uint64_t slot : Numbers{1, 2}) story.pods().KeepDown(slot, false);
  story.platform().SetCount(3);
  story.AwaitAsWanted(120 * kSecond);
  story.Check();
}

TEST_CASE("a single member serves after a delay if the other wanted pods never start") {
  PodStory story(1);
  story.Begin();
  const std::vector<MemberId> before = story.Voters();
  for (const uint64_t slot : Numbers{1, 2}) story.pods().KeepDown(slot, true);
  story.Scale(3);
  story.pods().Kill(0);
  story.story().RunFor(100 * kSecond);
  CHECK_FALSE(story.pods().HostOf(0)->serving());
  CHECK_FALSE(story.pods().HostOf(0)->process->node->membership_status().waits.empty());
  story.cluster().Await(
      "the member to serve", [&] { return story.pods().HostOf(0)->serving(); }, 30 * kSecond);
  CHECK(story.Voters() == before);
  for (const uint64_t slot : Numbers{1, 2}) story.pods().KeepDown(slot, false);
  story.AwaitAsWanted();
  story.Check();
}

constexpr VoterLimit kDefaultLimit{.max_voters = 7, .standbys = false};
constexpr VoterLimit kThreeAndStandbys{.max_voters = 3, .standbys = true};

TEST_CASE(
    "one upgrade that adds pods and limits the voters never adds a voter, nor does its rollback") {
  for (const std::vector<uint64_t>& order : {std::vector<uint64_t>{2, 1, 0}, {0, 1, 2}}) {
    INFO("the first pod to restart is " << order.front());
    PodStory story(3);
    story.Begin();
    const std::vector<MemberId> before = story.Voters();
    story.SetLimit(kThreeAndStandbys);
    story.Scale(7);
    story.AwaitVoters(3);
    story.RollOut(order);
    story.AwaitVoters(3);
    story.SetLimit(kDefaultLimit);
    story.Scale(3);
    story.RollOut(order);
    story.AwaitAsWanted();
    for (const Configuration& each : story.cluster().invariants().Configurations())
      CHECK(each.members.voters == before);
    story.Check();
  }
}

TEST_CASE("a rolling update lowers and raises the number of voters") {
  PodStory story(5);
  story.Begin();
  story.SetLimit(kThreeAndStandbys);
  story.RollOut({4, 3, 2, 1});
  CHECK(story.Voters().size() == 5);
  story.RollOut({0});
  story.AwaitVoters(3);
  story.SetLimit(kDefaultLimit);
  story.RollOut({4, 3, 2, 1, 0});
  story.AwaitVoters(5);
  story.Check();
}

TEST_CASE("a single voter serves again after two minutes if a standby is dead") {
  PodStory story(1);
  story.Begin();
  story.SetLimit({.max_voters = 1, .standbys = true});
  story.RollOut({0});
  story.Scale(3);
  story.AwaitVoters(1);
  const std::vector<MemberId> before = story.Voters();
  story.pods().KeepDown(2, true);
  story.pods().Kill(2);  // Its pod keeps its name.
  story.pods().Kill(0);
  story.story().RunFor(100 * kSecond);
  CHECK_FALSE(story.pods().HostOf(0)->serving());
  story.cluster().Await(
      "the voter to serve", [&] { return story.pods().HostOf(0)->serving(); }, 30 * kSecond);
  story.story().RunFor(30 * kSecond);
  // The standby returns with a sound log, so it catches up and the voter keeps its ID.
  story.pods().KeepDown(2, false);
  story.AwaitVoters(1);
  CHECK(Story::IsDone(story.story().Put(*story.pods().HostOf(2), "k", "v")));
  story.story().RunFor(30 * kSecond);
  CHECK(story.Voters() == before);
  story.Check();
}

// Regression in 3.0.1: a founder made its promise and was down while the others founded a cluster,
// served, and lost their disks. With their new disks it would have founded a second cluster.
TEST_CASE("a founder that missed the founding does not found a second cluster with new disks") {
  PodStory story(3);
  const auto identity = [&story](uint64_t slot) {
    Host* host = story.pods().Exists(slot) ? story.pods().HostOf(slot) : nullptr;
    return host != nullptr && host->up() ? host->process->node->identity() : cluster::Identity();
  };
  const auto promised = [&story] {
    Host* host = story.pods().Exists(2) ? story.pods().HostOf(2) : nullptr;
    if (host == nullptr) return false;
    const auto on_disk = cluster::ReadIdentity(host->disk->env(), "/data/identity");
    return on_disk.ok() && *on_disk && (*on_disk)->state == cluster::State::kPromised;
  };
  story.cluster().Await("the third pod to promise", promised, 60 * kSecond);
  story.pods().KeepDown(2, true);
  story.pods().Kill(2);
  story.cluster().Await(
      "two pods to serve",
      [&] { return story.pods().HostOf(0)->serving() && story.pods().HostOf(1)->serving(); },
      60 * kSecond);
  story.story().RunFor(20 * kSecond);
  REQUIRE(promised());
  const uint64_t lost = identity(0).cluster_id;
  story.pods().LoseVolume(0);
  story.pods().LoseVolume(1);
  story.pods().KeepDown(2, false);
  story.story().RunFor(120 * kSecond);
  CHECK(story.cluster().platform().stored_marker().cluster_id == lost);
  for (const uint64_t slot : Numbers{0, 1, 2}) {
    REQUIRE(story.pods().HostOf(slot)->up());
    CHECK_FALSE(story.pods().HostOf(slot)->serving());
    CHECK_FALSE(story.pods().HostOf(slot)->process->node->membership_status().waits.empty());
  }
}

// Regression in 3.0.2: five pods run, the count says two by mistake, and those two have new disks
// and reach no other pod.
TEST_CASE("without a marker, pods found no cluster while other pods have a name") {
  PodStory story(5, 7, [](ClusterOptions& options) { options.marker = false; });
  story.Begin();
  for (const uint64_t lost : Numbers{0, 1}) {
    for (const uint64_t other : Numbers{2, 3, 4}) {
      story.cluster().CutBetween(*story.pods().HostOf(lost), *story.pods().HostOf(other));
    }
  }
  story.platform().SetCount(2);
  story.pods().LoseVolume(0);
  story.pods().LoseVolume(1);
  story.story().RunFor(60 * kSecond);
  for (const uint64_t slot : Numbers{0, 1}) CHECK_FALSE(story.pods().HostOf(slot)->serving());
  story.platform().SetCount(5);
  story.cluster().wire().Heal();
  story.AwaitAsWanted(200 * kSecond);
  story.Check();
}

// It serves its cluster as before while the others reach it. Its successor waits.
TEST_CASE("an abandoned pod that keeps running does no harm, and is replaced when it ends") {
  PodStory story(3);
  story.Begin();
  for (const uint64_t slot : Numbers{1, 0}) {
    const std::vector<MemberId> before = story.Voters();
    story.pods().GiveUp(slot, 100 * kSecond);
    story.AwaitAsWanted(200 * kSecond);
    CHECK(story.Voters() != before);
  }
  story.Check();
}

TEST_CASE("members with swapped volumes halt, and recover when the volumes are swapped back") {
  PodStory story(3);
  story.Begin();
  const std::vector<MemberId> before = story.Voters();
  story.pods().SwapVolumes(0, 2);
  story.story().RunFor(30 * kSecond);
  for (const uint64_t slot : Numbers{0, 2}) {
    REQUIRE(story.pods().HostOf(slot)->up());
    CHECK(story.pods().HostOf(slot)->process->node->membership_status().state ==
          cluster::State::kHalted);
  }
  story.pods().SwapVolumes(0, 2);
  story.AwaitAsWanted();
  CHECK(story.Voters() == before);
  story.Check();
}

}  // namespace
}  // namespace kv::sim
