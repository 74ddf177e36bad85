// Locks and leases hold while members are paused or busy.
#include <catch2/catch_test_macros.hpp>
#include <catch2/generators/catch_generators.hpp>

#include "proto/etcd/lock.pb.h"
#include "proto/etcd/rpc.pb.h"
#include "tests/sim/story.h"

namespace kv::sim {
namespace {

struct LockStory : Story {
  struct Attempt {
    std::shared_ptr<SimCall> call;
    std::shared_ptr<bool> holds = std::make_shared<bool>(false);
  };

  LockStory() : Story(3) { RunFor(5 * kSecond); }  // The machine version rises meanwhile.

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

}  // namespace
}  // namespace kv::sim
