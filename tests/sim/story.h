// A simulated cluster for a scenario test. Without faults unless the test adds them. It has all
// invariant checks of the random runs.
#pragma once

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <memory>
#include <stdexcept>
#include <string>
#include <vector>

#include "base/check.h"
#include "tests/sim/client.h"
#include "tests/sim/cluster.h"

namespace kv::sim {

// Thrown when an invariant is violated, so that the test fails.
class InvariantViolated : public std::runtime_error {
  using std::runtime_error::runtime_error;
};

class Story {
 public:
  explicit Story(int voters, uint64_t seed = 7,
                 const std::function<void(ClusterOptions&)>& set = {})
      : cluster_([&] {
          TheCheckHook() = [](std::string_view failure) {
            throw InvariantViolated(std::string(failure));
          };
          ClusterOptions options;
          options.voters = voters;
          options.seed = seed;
          options.thorough = 1;
          if (set) set(options);
          return options;
        }()),
        history_(&cluster_) {
    cluster_.Found();
  }
  ~Story() { TheCheckHook() = nullptr; }

  Cluster& cluster() { return cluster_; }
  Wire& wire() { return cluster_.wire(); }
  Host& host(int number) { return cluster_.host(number); }
  Host& Leader() { return cluster_.AwaitLeader(); }
  // The n-th serving member that is not the leader.
  Host& Follower(int nth = 0) {
    Host& leader = Leader();
    for (Host& host : cluster_.hosts()) {
      if (&host != &leader && host.serving() && nth-- == 0) return host;
    }
    FAIL("no such follower");
    std::abort();
  }
  // Waits until another host than `old` is leader.
  Host& AwaitOtherLeader(const Host& old) {
    cluster_.Await(
        "another leader",
        [&] {
          Host* leader = cluster_.Leader();
          return leader != nullptr && leader != &old;
        },
        60 * kSecond);
    return *cluster_.Leader();
  }

  // Sends a request without waiting for the response.
  OperationId Ask(Host& host, Request request, absl::Duration deadline = absl::Seconds(5)) {
    return history_.Issue(host, std::move(request), deadline);
  }
  OperationId AskPut(Host& host, const std::string& key, const std::string& value) {
    return Ask(host, {.kind = Kind::kPut, .key = key, .value = value});
  }
  const Operation& Outcome(OperationId id) {
    cluster_.Await(
        "an answer", [&] { return history_.operation(id).returned.has_value(); }, 30 * kSecond);
    return history_.operation(id);
  }
  const Operation& Put(Host& host, const std::string& key, const std::string& value) {
    return Outcome(AskPut(host, key, value));
  }
  void PutMany(Host& host, int count) {
    for (int i = 0; i < count; ++i) {
      REQUIRE(IsDone(Put(host, "many" + std::to_string(i % 7), std::string(60, 'x'))));
    }
  }
  // Returns an empty string if the key does not exist.
  std::string Get(Host& host, const std::string& key) {
    const Operation& read = Outcome(Ask(host, {.kind = Kind::kRange, .key = key}));
    REQUIRE(IsDone(read));
    return read.answer.rows.empty() ? "" : read.answer.rows.front().value;
  }
  static bool IsDone(const Operation& operation) {
    return operation.outcome == sim::Outcome::kAnswered;
  }
  // Renews a lease. The result is set by the response: true if the lease is alive.
  std::shared_ptr<std::optional<bool>> AskRenewal(Host& host, int64_t lease) {
    auto answer = std::make_shared<std::optional<bool>>();
    history_.Renew(host, {lease}, [answer](bool lives) { *answer = lives; });
    return answer;
  }
  const Operation& operation(OperationId id) const { return history_.operation(id); }

  MembersResult Change(Host& host, std::vector<raft::MemberTarget> targets) {
    std::optional<MembersResult> result;
    host.replica().ChangeMembers({std::move(targets)}, absl::Seconds(10),
                                 [&result](MembersResult answer) { result = std::move(answer); });
    cluster_.Await("a change of members", [&] { return result.has_value(); }, 30 * kSecond);
    return *result;
  }
  // Adds a member of this role on a new host and waits until it has caught up.
  Host& Join(raft::TargetRole role, Host* at = nullptr) {
    Host& host = cluster_.AddHost(at);
    cluster_.MakeMember(host);
    cluster_.Start(host);
    REQUIRE(Change(Leader(), {cluster_.TargetFor(host, role)}).error == ReplicaError::kNone);
    AwaitCaughtUp(host);
    return host;
  }
  raft::MemberTarget Remove(const Host& host) {
    return {.id = host.id, .role = raft::TargetRole::kRemoved, .record = {}};
  }
  ReplicaError Transfer(Host& from, const Host& to) {
    std::optional<ReplicaError> result;
    from.replica().TransferLeadership(to.id, absl::Seconds(5),
                                      [&result](ReplicaError error) { result = error; });
    cluster_.Await("a transfer", [&] { return result.has_value(); }, 30 * kSecond);
    return *result;
  }
  void AwaitCaughtUp(Host& host) {
    cluster_.Await(
        host.name + " to catch up",
        [&] {
          return host.serving() &&
                 host.machine().applied().index >= cluster_.invariants().last_committed();
        },
        60 * kSecond);
  }
  // Waits for every member that runs now, also if it is still starting.
  void AwaitAllCaughtUp() {
    std::vector<Host*> running;
    for (Host& host : cluster_.hosts()) {
      if (host.up()) running.push_back(&host);
    }
    for (Host* host : running) AwaitCaughtUp(*host);
  }
  void RunFor(Time time) { cluster_.scheduler().RunFor(time); }

  // Waits for all responses and checks the history of the whole test.
  void CheckHistory() {
    cluster_.Await("all answers", [&] { return history_.open() == 0; }, 60 * kSecond);
    INFO("seed " << cluster_.options().seed);
    CHECK(sim::CheckHistory(history_.operations(), cluster_.invariants().Log()).value_or("") == "");
    CHECK(CheckLeases(history_.operations(), cluster_.invariants().Log(), history_.renewals(),
                      cluster_.scheduler().fastest_clock())
              .value_or("") == "");
    const bool plain = std::none_of(
        history_.operations().begin(), history_.operations().end(),
        [](const Operation& operation) { return operation.request.kind > Kind::kCompact; });
    // SearchOrder does not know leases and alarms.
    if (plain) CHECK(SearchOrder(history_.operations()).value_or("") == "");
  }

 private:
  Cluster cluster_;
  History history_;
};

}  // namespace kv::sim
