#include "server/ops/monitor/event_log.h"

#include <catch2/catch_test_macros.hpp>
#include <string>
#include <vector>

namespace kv::api {
namespace {

struct TwoEventLogs {
  using Event = EventLog::Event;
  using Lines = std::vector<std::string>;

  TwoEventLogs() { ObserveBoth(); }

  void Observe(EventLog& log) {
    facts.now += absl::Seconds(1);
    log.Observe(facts);
  }
  void ObserveBoth() {
    Observe(second);
    Observe(first);
  }
  // Merges both logs, and returns the events of one kind.
  Lines Merged(Event::Kind kind) {
    first.Merge(second.List());
    second.Merge(first.List());
    Lines lines;
    for (const Event& event : second.List()) {
      if (event.kind() == kind) lines.push_back(event.summary() + ": " + event.reason());
    }
    return lines;
  }

  EventLog::Facts facts{
      .uptime = absl::Seconds(1), .term = 1, .leader = 1, .members = {.voters = {1, 2, 3}}};
  EventLog first{1};
  EventLog second{2};
};

TEST_CASE_METHOD(TwoEventLogs, "a transfer replaces the election that its target has recorded") {
  facts.term = facts.leader = 2;
  Observe(second);
  facts.transfer = {.term = 1, .to = 2, .reason = "why"};
  Observe(first);
  CHECK(Merged(Event::TRANSFER) == Lines{"2 became leader at term 2: why"});
  CHECK(Merged(Event::ELECTION).size() == 1);

  facts.term = 3;  // The old transfer does not explain a later term.
  ObserveBoth();
  CHECK(Merged(Event::TRANSFER).size() == 1);
}

TEST_CASE_METHOD(TwoEventLogs, "a restore is listed once, with its source and the data's age") {
  RestoreRecord restore{.time_ms = 7'201'000, .last_write_ms = 1000, .sources = {{0xabc, 42}}};
  first.RecordRestore(restore);
  restore.time_ms += 5000;  // Another founder has restored the same backup.
  second.RecordRestore(restore);
  const Lines lines = Merged(Event::RESTORE);
  REQUIRE(lines.size() == 1);
  for (const char* fact : {"abc", "revision 42", " 2h "})
    CHECK(lines[0].find(fact) != std::string::npos);
}

TEST_CASE_METHOD(TwoEventLogs, "an election names the shutdown of the previous leader") {
  first.RecordStop(facts.now);
  second.Merge(first.List());
  facts.term = facts.leader = 2;
  Observe(second);
  CHECK(Merged(Event::ELECTION).back() == "2 became leader at term 2: the leader 1 shut down");
}

TEST_CASE_METHOD(TwoEventLogs, "a change that two members see is one event") {
  facts.members.voters = {1, 2};
  facts.members.removed = {3};
  RaisedAlarm* alarm = facts.maintenance.add_alarms();
  alarm->set_type(1);
  alarm->set_member_id(2);
  Observe(first);
  second.Merge(first.List());
  facts.term = facts.leader = 2;
  Observe(second);
  CHECK(Merged(Event::MEMBERSHIP) == Lines{"member 3 was removed: a client requested it"});
  CHECK(Merged(Event::ALARM).size() == 1);
  CHECK_FALSE(second.Observe(facts));
}

TEST_CASE_METHOD(TwoEventLogs, "a new member that replays old configurations reports no changes") {
  facts.members.voters = {1};
  Observe(second);
  facts.members.voters = {1, 3};
  Observe(second);
  CHECK(Merged(Event::MEMBERSHIP).empty());
}

TEST_CASE_METHOD(TwoEventLogs, "the number and the size of events are bounded") {
  for (facts.term = 2; facts.term < 300; ++facts.term) Observe(first);
  facts.disk.set_damage(std::string(399, 'x') + "ä" + std::string(5000, 'x'));
  Observe(second);
  EventLog::Events huge;
  huge.Add()->set_reason(facts.disk.damage());
  huge[0].set_kind(Event::DAMAGE);
  huge[0].set_time_ms(INT64_MAX);
  first.Merge(huge);
  CHECK(Merged(Event::DAMAGE) == Lines{"2 reported disk corruption: " + std::string(399, 'x')});
  CHECK(Merged(Event::ELECTION).back().starts_with("1 became leader at term 299"));
  CHECK(first.List().size() == EventLog::kEventsMax);
}

}  // namespace
}  // namespace kv::api
