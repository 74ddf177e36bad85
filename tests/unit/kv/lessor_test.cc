// Tests the expiry of leases with clocks that are too fast or too slow.
#include "server/kv/lessor.h"

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <map>
#include <vector>

#include "server/kv/ttl_leases.h"
#include "tests/support/seed.h"
#include "tests/unit/kv/machine_fixture.h"

namespace kv {
namespace {

constexpr absl::Duration kElection = absl::Seconds(1);

Lease MakeLease(int64_t id, int64_t ttl, int64_t remaining = 0) {
  return {.id = id, .ttl = ttl, .remaining = remaining, .granted = 1};
}

std::vector<int64_t> Ids(const std::vector<Lease>& leases) {
  std::vector<int64_t> ids;
  for (const Lease& lease : leases) ids.push_back(lease.id);
  return ids;
}

// A lease whose owner renews it at random times. `now` is the true time, `clock` the leader's.
struct Owner {
  int renewals = 0;
  absl::Duration promised_until;

  void Renew(Lessor& lessor, Lease& stored, absl::Duration now, absl::Duration clock) {
    --renewals;
    const auto renewal = lessor.Renew(stored.id, clock);
    if (!renewal) {
      CHECK(now >= promised_until);
      return;
    }
    if (renewal->clears) {
      stored.remaining = 0;
      lessor.Cleared(*renewal->clears, renewal->after);
    }
    promised_until = now + absl::Seconds(renewal->ttl);
  }
};

}  // namespace

TEST_CASE("a lease that has ended is due at once, and is neither renewed nor listed") {
  const absl::Duration now = absl::Seconds(5);
  Lessor lessor(kElection);
  lessor.Begin({MakeLease(1, 60, Lease::kEnded), MakeLease(2, 60), MakeLease(3, 60)}, now);
  lessor.ExpireNow(MakeLease(2, 60, Lease::kEnded), now);
  for (const int64_t id : {1, 2}) {
    CHECK_FALSE(lessor.Renew(id, now));
    CHECK_FALSE(lessor.SecondsLeft(id, now));
  }
  CHECK(lessor.InOrder() == std::vector<int64_t>{3});
  CHECK(Ids(lessor.TakeExpired(now, 10)) == std::vector<int64_t>{1, 2});
  CHECK(lessor.InOrder() == std::vector<int64_t>{3});
}

TEST_CASE("the least TTL is three halves of an election, in whole seconds") {
  CHECK(LeaseTtlMin(absl::Seconds(1)) == 2);
  CHECK(LeaseTtlMin(absl::Milliseconds(1600)) == 3);
  CHECK(LeaseTtlMin(absl::Seconds(10)) == 15);
  CHECK(LeaseTtlMin(absl::Milliseconds(50)) == 1);
}

TEST_CASE("a lease ends half a percent late, and clients are told what is certainly left") {
  Lessor lessor(kElection);
  const absl::Duration start = absl::Hours(3);
  lessor.Granted(MakeLease(1, 100), start);
  CHECK(lessor.SecondsLeft(1, start) == 100);
  CHECK(lessor.SecondsLeft(1, start + absl::Nanoseconds(1)) == 99);  // As etcd.
  CHECK(lessor.SecondsLeft(1, start + absl::Milliseconds(99'500)) == 0);
  CHECK(lessor.SecondsLeft(2, start) == std::nullopt);
  const absl::Duration end = start + absl::Milliseconds(100'500);
  CHECK(lessor.TakeExpired(end - absl::Milliseconds(1), 10).empty());
  CHECK(lessor.SecondsLeft(1, end) == std::nullopt);
  CHECK(Ids(lessor.TakeExpired(end, 10)) == std::vector<int64_t>{1});
  CHECK(lessor.TakeExpired(start + absl::Seconds(999), 10).empty());
  CHECK(lessor.SecondsLeft(1, end) == std::nullopt);
}

TEST_CASE("an expired lease cannot be renewed, even before it is deleted") {
  Lessor lessor(kElection);
  lessor.Granted(MakeLease(1, 4), absl::ZeroDuration());
  const auto renewal = lessor.Renew(1, absl::Seconds(4));
  REQUIRE(renewal);
  CHECK(renewal->ttl == 4);
  CHECK_FALSE(renewal->clears);
  CHECK_FALSE(lessor.Renew(1, absl::Seconds(9)));
  const std::vector<Lease> expired = lessor.TakeExpired(absl::Seconds(9), 10);
  CHECK(Ids(expired) == std::vector<int64_t>{1});
  CHECK_FALSE(lessor.Renew(1, absl::Seconds(9)));
  // The log did not delete it, so it is returned again.
  lessor.Retry(expired, absl::Seconds(10));
  CHECK_FALSE(lessor.Renew(1, absl::Seconds(10)));
  CHECK(Ids(lessor.TakeExpired(absl::Seconds(10), 10)) == std::vector<int64_t>{1});
  lessor.Ended(1);
  CHECK(lessor.empty());
  lessor.Retry(expired, absl::Seconds(11));
  CHECK(lessor.TakeExpired(absl::Seconds(99), 10).empty());
}

TEST_CASE("expired leases are returned up to the limit, the longest expired first") {
  Lessor lessor(kElection);
  lessor.Granted(MakeLease(1, 30), absl::ZeroDuration());
  lessor.Granted(MakeLease(2, 10), absl::ZeroDuration());
  lessor.Granted(MakeLease(3, 20), absl::ZeroDuration());
  CHECK(lessor.InOrder() == std::vector<int64_t>{2, 3, 1});
  CHECK(Ids(lessor.TakeExpired(absl::Minutes(1), 2)) == std::vector<int64_t>{2, 3});
  CHECK(Ids(lessor.TakeExpired(absl::Minutes(1), 2)) == std::vector<int64_t>{1});
}

TEST_CASE("a new leader gives each lease the time of its checkpoint plus an election timeout") {
  Lessor lessor(kElection);
  lessor.Begin({MakeLease(1, 3600), MakeLease(2, 3600, 40)}, absl::Hours(1));
  CHECK(lessor.SecondsLeft(1, absl::Hours(1)) == 3601);
  CHECK(lessor.SecondsLeft(2, absl::Hours(1)) == 41);
  const absl::Duration end = absl::Hours(1) + WithDriftMargin(absl::Seconds(41));
  CHECK(lessor.TakeExpired(end - absl::Milliseconds(1), 10).empty());
  CHECK(Ids(lessor.TakeExpired(end, 10)) == std::vector<int64_t>{2});
}

TEST_CASE("long leases are checkpointed, rounded up, and a renewal overwrites the checkpoint") {
  Lessor lessor(kElection);
  lessor.Granted(MakeLease(1, 3600), absl::ZeroDuration());
  lessor.Granted(MakeLease(2, 4), absl::ZeroDuration());
  CHECK(lessor.TakeCheckpoints(absl::Seconds(299), 10).empty());
  const std::vector<Lease> first = lessor.TakeCheckpoints(absl::Seconds(301), 10);
  REQUIRE(Ids(first) == std::vector<int64_t>{1});
  // By the slowest good clock 301 s here are 299.5 s, so up to 3300.5 s may be left.
  CHECK(first[0].remaining == 3301);
  CHECK(lessor.TakeCheckpoints(absl::Seconds(302), 10).empty());
  auto renewal = lessor.Renew(1, absl::Seconds(310));
  REQUIRE(renewal);
  REQUIRE(renewal->clears);
  CHECK(renewal->clears->remaining == 0);
  // Until that checkpoint is in the log, every renewal must propose it.
  CHECK(lessor.Renew(1, absl::Seconds(311))->clears);
  lessor.Cleared(*renewal->clears, renewal->after);
  CHECK_FALSE(lessor.Renew(1, absl::Seconds(312))->clears);
  // A newer checkpoint is not overwritten by the old renewal.
  renewal = lessor.Renew(1, absl::Seconds(312));
  CHECK(lessor.TakeCheckpoints(absl::Seconds(700), 10).size() == 1);
  lessor.Cleared(first[0], 1);
  CHECK(lessor.Renew(1, absl::Seconds(701))->clears);
}

TEST_CASE("a lease that is renewed in time is never checkpointed") {
  Lessor lessor(kElection);
  lessor.Granted(MakeLease(1, 60), absl::ZeroDuration());
  for (int second = 20; second < 1000; second += 20) {
    CHECK(lessor.TakeCheckpoints(absl::Seconds(second), 10).empty());
    CHECK_FALSE(lessor.Renew(1, absl::Seconds(second))->clears);
  }
}

TEST_CASE(
    "a successor adopts the deadlines of keys with a TTL, but gives other leases their grace") {
  constexpr int64_t kId = int64_t{0x6b74746c} << 32;
  const auto ttl_lease = [](int64_t id, int64_t remaining, uint64_t granted) {
    return Lease{.id = id,
                 .ttl = 20,
                 .remaining = remaining,
                 .granted = granted,
                 .owner = std::string(kTtlLeaseOwner)};
  };
  Lessor leader(kElection);
  for (const Lease& lease : {MakeLease(1, 20), ttl_lease(kId, 20, 1), ttl_lease(kId + 1, 0, 1)}) {
    leader.Granted(lease, absl::ZeroDuration());
  }
  std::vector<Lessor::Deadline> deadlines = leader.TtlDeadlines();
  CHECK(deadlines.size() == 2);
  deadlines.push_back({1, 1, absl::ZeroDuration()});

  // The open lease has been closed in the meantime, so the end of its window no longer applies.
  Lessor successor(kElection);
  const absl::Duration now = absl::Seconds(15);
  successor.Begin({MakeLease(1, 20), ttl_lease(kId, 20, 1), ttl_lease(kId + 1, 20, 2)}, now);
  successor.AdoptTtlDeadlines(deadlines, now);
  successor.AdoptTtlDeadlines({{kId, 1, absl::Seconds(25)}}, now);  // A delayed duplicate.
  CHECK(successor.TakeExpired(absl::Seconds(20), 10).empty());
  CHECK(Ids(successor.TakeExpired(absl::Milliseconds(20'100), 10)) == std::vector{kId});
  CHECK(successor.TakeExpired(absl::Seconds(36), 10).empty());
  CHECK(successor.TakeExpired(absl::Seconds(37), 10).size() == 2);
}

// Leaders change at random, every few minutes. Their clocks run up to 0.5 % too fast or too slow.
// Only the test knows the true time. No lease may end before its TTL since the last renewal, and
// every lease that is not renewed must end.
TEST_CASE("with clocks up to 0.5 % wrong no lease ends early, and every lease ends") {
  INFO("KVD_SEED=" << test::Seed());
  Dice dice(test::Seed());
  for (int round = 0; round < 300; ++round) {
    const int64_t ttl = 2 + static_cast<int64_t>(dice.Below(2000));
    const absl::Duration lead = absl::Seconds(450 + dice.Below(1000));
    Lease stored = MakeLease(1, ttl);
    absl::Duration now = absl::ZeroDuration();  // True.
    Owner owner{.renewals = static_cast<int>(dice.Below(20)), .promised_until = absl::Seconds(ttl)};
    int leaders = 0;
    bool ended = false;
    while (!ended) {
      CAPTURE(round, ttl, leaders, absl::FormatDuration(lead));
      REQUIRE(now < absl::Hours(200));
      const int64_t permille = 995 + static_cast<int64_t>(dice.Below(11));
      const absl::Duration began = now;
      const auto clock = [&] { return absl::Hours(1) + (now - began) * permille / 1000; };
      Lessor lessor(kElection);
      if (leaders++ == 0) {
        lessor.Granted(stored, clock());
      } else {
        lessor.Begin({stored}, clock());
      }
      const absl::Duration until = now + lead;
      for (; now < until && !ended; now += absl::Milliseconds(700)) {
        for (const Lease& lease : lessor.TakeCheckpoints(clock(), 10)) stored = lease;
        if (owner.renewals > 0 && dice.OneIn(40)) owner.Renew(lessor, stored, now, clock());
        if (!lessor.TakeExpired(clock(), 10).empty()) {
          ended = true;
          CHECK(now >= owner.promised_until);
        }
      }
    }
  }
}

}  // namespace kv
