// Locks and leases hold while members are paused or busy.
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include "proto/etcd/lock.pb.h"
#include "proto/etcd/rpc.pb.h"
#include "proto/kvd/v1/browse.pb.h"
#include "proto/kvd/v1/kv.pb.h"
#include "tests/sim/story.h"

namespace kv::sim {
namespace {

struct LockStory : Story {
  struct Attempt {
    std::shared_ptr<SimCall> call;
    std::shared_ptr<bool> holds = std::make_shared<bool>(false);
  };

  explicit LockStory(const std::function<void(ClusterOptions&)>& set = {}) : Story(3, 7, set) {
    RunFor(5 * kSecond);  // The machine version rises meanwhile.
  }

  void Grant(int64_t lease, int64_t ttl) {
    REQUIRE(IsDone(Outcome(Ask(Leader(), {.kind = Kind::kGrant, .lease = lease, .ttl = ttl}))));
  }
  Attempt Lock(Host& at, int64_t lease) {
    v3lockpb::LockRequest request;
    request.set_name("door");
    request.set_lease(lease);
    Attempt attempt;
    attempt.call = at.port().Ask<v3lockpb::LockResponse>(
        "/v3lockpb.Lock/Lock", AsRoot(), request,
        [holds = attempt.holds](const auto& locked) { *holds = locked.ok(); });
    RunFor(kSecond);
    return attempt;
  }
  // Stops the apply loop of every member, as a long entry does.
  void BeginLongEntry() {
    AwaitAllCaughtUp();
    for (Host& each : cluster().hosts()) each.process->runtime->Hold(LoopKind::kApply);
    AskPut(Leader(), "long", "entry");
    RunFor(100 * kMillisecond);
  }
  void EndLongEntry() {
    for (Host& each : cluster().hosts()) {
      if (each.up()) each.process->runtime->Release(LoopKind::kApply);
    }
    AwaitAllCaughtUp();
  }
  // Returns whether the lease lives, or nothing if no response comes within a second.
  std::optional<bool> Renew(Host& at, int64_t lease) {
    const auto lives = AskRenewal(at, lease);
    RunFor(kSecond);
    return *lives;
  }
  void ReplaceLeader() {
    Host& old = Leader();
    cluster().Crash(old);
    AwaitOtherLeader(old);
  }
};

TEST_CASE_METHOD(LockStory, "a follower that wakes up does not give a held lock to the next") {
  enum Order { kRetryOfTheHolder, kRetryWaits, kAbandonedComesLast };
  const Order order = GENERATE(kRetryOfTheHolder, kRetryWaits, kAbandonedComesLast);
  for (const int64_t lease : {1, 2, 3}) Grant(lease, 600);
  Host& paused = Follower();
  REQUIRE(*Lock(Leader(), 1).holds);
  Attempt retry;
  if (order == kAbandonedComesLast) retry = Lock(Leader(), 2);
  const Attempt abandoned = Lock(paused, 2);
  const Attempt next = Lock(Leader(), 3);
  paused.process->runtime->Pause();
  abandoned.call->Cancel();
  if (order == kRetryWaits) retry = Lock(Leader(), 2);
  Outcome(Ask(Leader(), {.kind = Kind::kDelete, .key = "door/1"}));
  if (order == kRetryOfTheHolder) retry = Lock(Leader(), 2);
  RunFor(kSecond);
  REQUIRE(*retry.holds);
  paused.process->runtime->Continue();
  RunFor(10 * kSecond);
  CHECK_FALSE(*next.holds);
}

TEST_CASE_METHOD(LockStory, "a client that gives up all of its attempts leaves the queue") {
  for (const int64_t lease : {1, 2, 3}) Grant(lease, 600);
  REQUIRE(*Lock(Leader(), 1).holds);
  for (const Attempt& attempt : {Lock(Follower(), 2), Lock(Leader(), 2)}) attempt.call->Cancel();
  Outcome(Ask(Leader(), {.kind = Kind::kDelete, .key = "door/1"}));
  CHECK(*Lock(Leader(), 3).holds);
}

TEST_CASE_METHOD(LockStory, "renewals are answered during a long entry, also by a new leader") {
  Grant(1, 3);
  Grant(2, 3);
  BeginLongEntry();
  for (int second = 0; second < 20; ++second) {
    if (second == 10) ReplaceLeader();
    REQUIRE(Renew(Follower(), 1) == true);
    if (second == 10) CHECK(Renew(Follower(), 2) == false);  // The old leader has expired it.
  }
  EndLongEntry();
  CHECK(Leader().store().mvcc()->FindLease(1));
  CHECK_FALSE(Leader().store().mvcc()->FindLease(2));
  CheckHistory();
}

TEST_CASE_METHOD(LockStory, "a renewal after a checkpoint holds at a leader that applied neither") {
  const bool checkpoint_is_applied = GENERATE(false, true);
  Grant(1, 20);
  if (!checkpoint_is_applied) BeginLongEntry();
  RunFor(12 * kSecond);
  if (checkpoint_is_applied) BeginLongEntry();
  REQUIRE(Renew(Follower(), 1) == true);
  ReplaceLeader();
  RunFor(15 * kSecond);
  EndLongEntry();
  CHECK(Leader().store().mvcc()->FindLease(1));
  CheckHistory();
}

TEST_CASE("a renewal clears the checkpoint before it, even on a leader with a corrupt state") {
  Story story(1);
  Host& leader = story.Leader();
  REQUIRE(Story::IsDone(
      story.Outcome(story.Ask(leader, {.kind = Kind::kGrant, .lease = 1, .ttl = 20}))));
  story.RunFor(9 * kSecond);
  // A corrupt member tries each proposal on its apply loop first, which is busy here.
  leader.corrupt = true;
  leader.machine().options().corruption->Report(StateCorruption::Kind::kFiles, {"a corrupt table"});
  leader.process->runtime->Hold(LoopKind::kApply);
  story.RunFor(2 * kSecond);
  const auto lives = story.AskRenewal(leader, 1);
  story.RunFor(kSecond);
  REQUIRE(*lives == true);
  leader.process->runtime->Release(LoopKind::kApply);
  story.RunFor(kSecond);
  CHECK(leader.store().mvcc()->FindLease(1).value().remaining == 0);
}

TEST_CASE("a renewal that cannot clear its checkpoint promises only what a new leader gives") {
  LockStory story([](ClusterOptions& options) { options.raft.max_log_bytes = 3000; });
  story.Grant(1, 20);
  story.RunFor(11 * kSecond);
  story.BeginLongEntry();
  story.AskPut(story.Leader(), "fills the log", std::string(4000, 'x'));
  story.RunFor(kSecond);
  const auto lives = story.AskRenewal(story.Follower(), 1);
  story.RunFor(2 * kSecond);
  CHECK(*lives == true);
  story.ReplaceLeader();
  story.EndLongEntry();
  story.RunFor(30 * kSecond);
  story.CheckHistory();
}

TEST_CASE_METHOD(LockStory, "a renewal fails as soon as a revocation is committed") {
  Grant(1, 60);
  BeginLongEntry();
  Ask(Follower(), {.kind = Kind::kRevoke, .lease = 1});
  RunFor(kSecond);
  CHECK(Renew(Follower(), 1) == false);
}

TEST_CASE_METHOD(LockStory, "a leader never reports a grant that it has not applied as expired") {
  Host& leader = Leader();
  leader.process->runtime->Hold(LoopKind::kApply);
  etcdserverpb::LeaseGrantRequest request;
  request.set_id(GENERATE(0, 7));
  request.set_ttl(60);
  int64_t lease = 0;
  Follower().port().Ask<etcdserverpb::LeaseGrantResponse>(
      "/etcdserverpb.Lease/LeaseGrant", AsRoot(), request,
      [&lease](const auto& granted) { lease = granted.value().id(); });
  cluster().Await("the grant", [&] { return lease != 0; }, kSecond);
  const auto lives = AskRenewal(Follower(), lease);
  RunFor(200 * kMillisecond);
  CHECK(*lives == true);
}

// Lease 7 is replaced again and again, each time with a TTL that is 1000 s longer. Every lease has
// the key "door/7", which looks like a lock, and a key that is named after its TTL.
struct ReusedIdStory : LockStory {
  // Sends many requests meanwhile, and returns the responses. NOT_FOUND is the only error allowed.
  template <typename Response, typename Query>
  std::vector<Response> AskOften(std::string_view path, const Query& query) {
    Host& leader = Leader();
    Host& asked = GENERATE(false, true) ? leader : Follower();
    // The member can be behind the leader's answer, or ahead of it if its read threads are slow.
    if (GENERATE(false, true)) asked.process->runtime->delay(LoopKind::kWork).spread = kMillisecond;
    std::vector<absl::StatusOr<Response>> results;
    size_t sent = 0;
    for (int64_t ttl = 1000; ttl <= 100'000; ttl += 1000) {
      Ask(leader, {.kind = Kind::kRevoke, .lease = 7});
      Ask(leader, {.kind = Kind::kGrant, .lease = 7, .ttl = ttl});
      Ask(leader, {.kind = Kind::kPut, .key = "door/7", .lease = 7});
      Ask(leader, {.kind = Kind::kPut, .key = std::to_string(ttl), .lease = 7});
      for (int i = 0; i < 20; ++i, ++sent) {
        asked.port().Ask<Response>(path, AsRoot(), query,
                                   [&results](const auto& result) { results.push_back(result); });
        RunFor(kMillisecond);
      }
    }
    cluster().Await("all responses", [&] { return results.size() == sent; }, 30 * kSecond);
    std::vector<Response> responses;
    for (const auto& result : results) {
      if (absl::IsNotFound(result.status())) continue;
      REQUIRE(result.ok());
      responses.push_back(*result);
    }
    return responses;
  }

  void CheckSameLease(int64_t ttl, int64_t seconds_left,
                      const google::protobuf::RepeatedPtrField<std::string>& keys) {
    CHECK(seconds_left <= ttl);
    CHECK(seconds_left > ttl - 100);
    for (const std::string& key : keys) {
      if (key != "door/7") CHECK(key == std::to_string(ttl));
    }
    ++checked;
  }

  int checked = 0;
};

TEST_CASE_METHOD(ReusedIdStory, "a reused lease ID doesn't confuse TimeToLive") {
  etcdserverpb::LeaseTimeToLiveRequest query;
  query.set_id(7);
  query.set_keys(true);
  for (const auto& lease : AskOften<etcdserverpb::LeaseTimeToLiveResponse>(
           "/etcdserverpb.Lease/LeaseTimeToLive", query)) {
    if (lease.ttl() != -1) CheckSameLease(lease.grantedttl(), lease.ttl(), lease.keys());
  }
  CHECK(checked > 1000);
}

TEST_CASE_METHOD(ReusedIdStory, "a reused lease ID doesn't confuse the console's lease list") {
  for (const auto& page :
       AskOften<kvd::v1::LeasesResponse>("/kvd.v1.Browse/Leases", kvd::v1::LeasesRequest())) {
    for (const auto& lease : page.leases()) {
      if (!lease.has_seconds_left()) continue;
      CheckSameLease(lease.ttl_seconds(), lease.seconds_left(), lease.keys());
    }
  }
  CHECK(checked > 1000);
}

TEST_CASE_METHOD(ReusedIdStory, "a reused lease ID doesn't confuse the console's lock list") {
  for (const auto& page :
       AskOften<kvd::v1::LocksResponse>("/kvd.v1.Browse/Locks", kvd::v1::LocksRequest())) {
    for (const auto& lock : page.locks()) {
      const kvd::v1::LeaseInfo& lease = lock.candidates(0).lease();
      if (lease.has_seconds_left()) CheckSameLease(lease.ttl_seconds(), lease.seconds_left(), {});
    }
  }
  CHECK(checked > 1000);
}

TEST_CASE_METHOD(ReusedIdStory, "a reused lease ID doesn't make GetTtl report a key as expired") {
  kvd::v1::GetTtlRequest query;
  query.set_key("door/7");
  const auto responses = AskOften<kvd::v1::GetTtlResponse>("/kvd.v1.KV/GetTtl", query);
  for (const auto& response : responses) CHECK(response.ttl_seconds() > 900);
  CHECK(responses.size() > 1000);
}

}  // namespace
}  // namespace kv::sim
