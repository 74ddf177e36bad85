// Tests of the history checkers: they accept many generated histories that are correct, and reject
// each one after a violation was planted in it.
#include <fmt/format.h>

#include <algorithm>
#include <catch2/catch_test_macros.hpp>
#include <deque>
#include <functional>
#include <string>
#include <vector>

#include "server/raft/random.h"
#include "server/replica/forward.h"
#include "tests/sim/history.h"
#include "tests/sim/operators.h"

namespace kv::sim {
namespace {

// A correct history. Clients overlap, some responses are lost, and each operation takes effect at
// one moment between request and response.
struct Synthetic {
  Operations history;
  std::vector<CommittedCommand> committed;
};

class Maker {
 public:
  // `certain`: every outcome is known, and no two operations overlap.
  explicit Maker(uint64_t seed, bool certain = false) : chance_(seed), certain_(certain) {}

  Synthetic Make(size_t operations) {
    Synthetic made;
    Model model;
    Time now = 0;
    for (OperationId id = 1; id <= operations; ++id) {
      now += static_cast<Time>(1 + chance_.Below(5)) + (certain_ ? 20 : 0);
      Operation operation{.id = id, .invoked = now, .returned = {}, .request = Draw(model)};
      // It takes effect now, between its request and its response.
      const Time early = static_cast<Time>(chance_.Below(8));
      const Time late = static_cast<Time>(1 + chance_.Below(8));
      operation.invoked = std::max<Time>(0, now - early);
      operation.returned = now + late;
      const uint64_t draw = chance_.Below(12) + (certain_ ? 3 : 0);
      const bool reads = operation.request.kind == Kind::kRange;
      if (draw == 0 && !reads) {
        operation.outcome = Outcome::kRefused;
      } else if (draw == 1 && !reads) {
        operation.outcome = Outcome::kUnknown;  // It never took effect.
      } else if (reads) {
        operation.outcome = Outcome::kAnswered;
        operation.answer = model.Read(operation.request, model.revision());
      } else {
        operation.answer = model.Apply(operation.request);
        operation.outcome = draw == 2 ? Outcome::kUnknown : Outcome::kAnswered;
        if (draw == 2) operation.answer = {};
        made.committed.push_back({.id = id});
        if (chance_.Below(10) == 0) made.committed.push_back({});
      }
      made.history.push_back(std::move(operation));
    }
    return made;
  }

 private:
  Request Draw(const Model& model) {
    Request request;
    request.key = fmt::format("k{}", chance_.Below(3));
    switch (chance_.Below(10)) {
      case 0:
        request.kind = Kind::kDelete;
        request.previous = true;
        break;
      case 1: {
        request.kind = Kind::kTxn;
        request.conditions.push_back({.key = request.key,
                                      .field = Condition::Field::kVersion,
                                      .relation = Condition::Relation::kGreater,
                                      .number = static_cast<int64_t>(chance_.Below(3))});
        request.then.push_back({.kind = Kind::kPut, .key = "k0", .value = Value()});
        request.then.push_back({.kind = Kind::kPut, .key = "k1", .value = Value()});
        request.otherwise.push_back({.kind = Kind::kRange, .key = "k2"});
        request.key.clear();
        break;
      }
      case 2:
      case 3:
      case 4:
      case 5:
        request.kind = Kind::kRange;
        if (chance_.Below(3) == 0) {
          request.key = "k0";
          request.end = "k9";
        }
        break;
      case 6:
        if (chance_.Below(6) == 0) {
          request.kind = Kind::kCompact;
          request.key.clear();
          request.revision = std::max<int64_t>(1, model.revision() - 2);
          break;
        }
        [[fallthrough]];
      default:
        request.kind = Kind::kPut;
        request.value = Value();
        request.previous = chance_.Below(2) == 0;
    }
    return request;
  }
  std::string Value() { return fmt::format("v{}", ++values_); }

  raft::SplitMix64 chance_;
  const bool certain_;
  uint64_t values_ = 0;
};

using Plant = std::function<bool(Synthetic&, raft::SplitMix64&)>;

// A random operation for which `fits` is true. Null: there is none.
Operation* Pick(Synthetic& made, raft::SplitMix64& chance,
                const std::function<bool(const Operation&)>& fits) {
  std::vector<Operation*> all;
  for (Operation& operation : made.history) {
    if (fits(operation)) all.push_back(&operation);
  }
  return all.empty() ? nullptr : all[chance.Below(all.size())];
}

bool IsAnswered(const Operation& operation, Kind kind) {
  return operation.outcome == Outcome::kAnswered && operation.request.kind == kind &&
         operation.answer.refusal == Refusal::kNone;
}

// A read returns a state older than a write that had been acknowledged before the read was sent.
bool PlantStaleRead(Synthetic& made, raft::SplitMix64& chance) {
  Operation* read = Pick(made, chance, [](const Operation& o) {
    return IsAnswered(o, Kind::kRange) && o.request.end.empty();
  });
  if (read == nullptr) return false;
  Model model;
  std::optional<Answer> old;
  const int64_t revision = read->answer.revision;
  for (const CommittedCommand& command : made.committed) {
    const OperationId id = command.id;
    if (id == 0) continue;
    const Operation& operation = made.history[id - 1];
    // The missing write must have returned before the read was sent.
    const bool seen_by_then =
        operation.outcome == Outcome::kAnswered && *operation.returned < read->invoked;
    const int64_t before = model.revision();
    const Answer earlier = model.Read(read->request, before);
    model.Apply(operation.request);
    if (model.revision() > before && model.revision() <= revision && seen_by_then &&
        earlier.rows != read->answer.rows) {
      old = earlier;
    }
  }
  if (!old) return false;
  read->answer = *old;
  return true;
}

bool PlantLostUpdate(Synthetic& made, raft::SplitMix64& chance) {
  Operation* write =
      Pick(made, chance, [](const Operation& o) { return IsAnswered(o, Kind::kPut); });
  if (write == nullptr) return false;
  std::erase_if(made.committed,
                [write](const CommittedCommand& command) { return command.id == write->id; });
  return true;
}

bool PlantAbortedRead(Synthetic& made, raft::SplitMix64& chance) {
  Operation* write =
      Pick(made, chance, [](const Operation& o) { return IsAnswered(o, Kind::kPut); });
  if (write == nullptr) return false;
  write->outcome = Outcome::kRefused;
  return true;
}

bool PlantSecondExecution(Synthetic& made, raft::SplitMix64& chance) {
  Operation* write = Pick(made, chance, [](const Operation& o) {
    return o.request.kind == Kind::kPut && o.outcome != Outcome::kRefused;
  });
  if (write == nullptr ||
      std::none_of(made.committed.begin(), made.committed.end(),
                   [write](const CommittedCommand& command) { return command.id == write->id; })) {
    return false;
  }
  made.committed.push_back({.id = write->id});
  return true;
}

bool PlantTimeTravel(Synthetic& made, raft::SplitMix64& chance) {
  // The write was sent only after all later entries of the log had returned.
  Operation* write = Pick(made, chance, [&made](const Operation& o) {
    return IsAnswered(o, Kind::kPut) && o.id + 10 < made.history.size();
  });
  if (write == nullptr) return false;
  bool later = false;
  Time end = 0;
  for (const Operation& operation : made.history) {
    if (operation.id > write->id && IsAnswered(operation, Kind::kPut)) later = true;
    end = std::max(end, operation.returned.value_or(0));
  }
  write->invoked = end + 1;
  write->returned = end + 2;
  return later;
}

bool PlantSplitTransaction(Synthetic& made, raft::SplitMix64& chance) {
  // A range returns the new value of one key of a transaction, and the old value of the other.
  Model model;
  for (const CommittedCommand& command : made.committed) {
    const OperationId id = command.id;
    if (id == 0) continue;
    Operation& txn = made.history[id - 1];
    const Request all{.kind = Kind::kRange, .key = "k0", .end = "k9"};
    const Answer before = model.Read(all, model.revision());
    model.Apply(txn.request);
    if (txn.request.kind != Kind::kTxn || txn.outcome != Outcome::kAnswered ||
        !txn.answer.succeeded || chance.Below(2) == 0) {
      continue;
    }
    Answer half = model.Read(all, model.revision());
    for (Row& row : half.rows) {
      for (const Row& old : before.rows) {
        if (row.key == "k1" && old.key == "k1") row = old;
      }
    }
    if (half == model.Read(all, model.revision())) continue;
    made.history.push_back({.id = made.history.size() + 1,
                            .invoked = txn.invoked,
                            .returned = *txn.returned + 1,
                            .request = all,
                            .outcome = Outcome::kAnswered,
                            .answer = half});
    return true;
  }
  return false;
}

bool PlantWrongAnswer(Synthetic& made, raft::SplitMix64& chance) {
  Operation* write = Pick(made, chance, [](const Operation& o) {
    return IsAnswered(o, Kind::kPut) && o.request.previous && !o.answer.rows.empty();
  });
  if (write == nullptr) return false;
  write->answer.rows.front().value += "!";
  return true;
}

bool PlantWrongRevision(Synthetic& made, raft::SplitMix64& chance) {
  Operation* write =
      Pick(made, chance, [](const Operation& o) { return IsAnswered(o, Kind::kPut); });
  if (write == nullptr) return false;
  ++write->answer.revision;
  return true;
}

bool PlantFutureRead(Synthetic& made, raft::SplitMix64& chance) {
  Operation* read =
      Pick(made, chance, [](const Operation& o) { return IsAnswered(o, Kind::kRange); });
  if (read == nullptr) return false;
  read->answer.revision += 1'000'000;
  return true;
}

bool PlantPhantom(Synthetic& made, raft::SplitMix64&) {
  made.committed.push_back({.id = 1'000'000});
  return true;
}

bool PlantCompactedRead(Synthetic& made, raft::SplitMix64& chance) {
  Operation* compaction =
      Pick(made, chance, [](const Operation& o) { return IsAnswered(o, Kind::kCompact); });
  if (compaction == nullptr || compaction->request.revision < 2) return false;
  // The read was sent after the compaction had returned, but finds the compacted revision.
  Model model;
  for (const CommittedCommand& command : made.committed) {
    const OperationId id = command.id;
    if (id != 0) model.Apply(made.history[id - 1].request);
  }
  Time end = 0;
  for (const Operation& operation : made.history) {
    end = std::max(end, operation.returned.value_or(0));
  }
  Request range{.kind = Kind::kRange, .key = "k0", .end = "k9"};
  Answer answer = model.Read(range, compaction->request.revision - 1);
  range.revision = compaction->request.revision - 1;
  made.history.push_back({.id = made.history.size() + 1,
                          .invoked = end + 1,
                          .returned = end + 2,
                          .request = range,
                          .outcome = Outcome::kAnswered,
                          .answer = answer});
  return true;
}

bool PlantGroundlessRefusal(Synthetic& made, raft::SplitMix64& chance) {
  Operation* read =
      Pick(made, chance, [](const Operation& o) { return IsAnswered(o, Kind::kRange); });
  if (read == nullptr) return false;
  read->request.revision = 1'000'000;
  read->answer = {.refusal = Refusal::kCompacted};
  return true;
}

constexpr uint64_t kEach = 40;

// `sees_values`: the violation shows in the values alone, so SearchOrder must find it, too. Such
// histories have no overlapping or unknown writes that could explain the values.
void Check(const Plant& plant, bool sees_values = false) {
  uint64_t planted = 0;
  for (uint64_t seed = 1; planted < kEach; ++seed) {
    REQUIRE(seed < 2000);
    Synthetic made = Maker(seed, sees_values).Make(60);
    raft::SplitMix64 chance(seed);
    if (!plant(made, chance)) continue;
    ++planted;
    INFO("seed " << seed);
    CHECK(CheckHistory(made.history, made.committed).has_value());
    if (sees_values) CHECK(SearchOrder(made.history).has_value());
  }
}

TEST_CASE("both checkers accept correct histories") {
  for (uint64_t seed = 1; seed <= 300; ++seed) {
    const Synthetic made = Maker(seed).Make(60);
    INFO("seed " << seed);
    CHECK(CheckHistory(made.history, made.committed).value_or("") == "");
    CHECK(SearchOrder(made.history).value_or("") == "");
  }
}

TEST_CASE("both checkers find a stale read") { Check(PlantStaleRead, true); }
TEST_CASE("a lost update is found") { Check(PlantLostUpdate); }
TEST_CASE("a write that took effect although it was refused is found") { Check(PlantAbortedRead); }
TEST_CASE("a write that was executed twice is found") { Check(PlantSecondExecution); }
TEST_CASE("a write that took effect before it was sent is found") { Check(PlantTimeTravel); }
TEST_CASE("a read of half a transaction is found") { Check(PlantSplitTransaction); }
TEST_CASE("both checkers find a wrong previous value") { Check(PlantWrongAnswer, true); }
TEST_CASE("a wrong revision is found") { Check(PlantWrongRevision); }
TEST_CASE("a read of a future revision is found") { Check(PlantFutureRead); }
TEST_CASE("a command that no client sent is found") { Check(PlantPhantom); }
TEST_CASE("a read of a compacted revision is found") { Check(PlantCompactedRead); }
TEST_CASE("a refusal without a reason is found") { Check(PlantGroundlessRefusal); }

TEST_CASE("SearchOrder decides small histories correctly") {
  const auto put = [](OperationId id, Time invoked, Time returned, std::string value) {
    return Operation{.id = id,
                     .invoked = invoked,
                     .returned = returned,
                     .request = {.kind = Kind::kPut, .key = "k", .value = std::move(value)},
                     .outcome = Outcome::kAnswered,
                     .answer = {}};
  };
  const auto get = [](OperationId id, Time invoked, Time returned, std::string value) {
    return Operation{.id = id,
                     .invoked = invoked,
                     .returned = returned,
                     .request = {.kind = Kind::kRange, .key = "k"},
                     .outcome = Outcome::kAnswered,
                     .answer = {.rows = {{.key = "k", .value = std::move(value)}}, .count = 1}};
  };
  // The two puts overlap, so either value may be the last.
  CHECK_FALSE(SearchOrder({put(1, 0, 10, "a"), put(2, 5, 15, "b"), get(3, 20, 21, "a")}));
  CHECK_FALSE(SearchOrder({put(1, 0, 10, "a"), put(2, 5, 15, "b"), get(3, 20, 21, "b")}));
  // The first put returned before the second was sent, so only the second value is possible.
  CHECK(SearchOrder({put(1, 0, 4, "a"), put(2, 5, 15, "b"), get(3, 20, 21, "a")}));
  // Two reads must agree on the order of the puts.
  CHECK(SearchOrder(
      {put(1, 0, 10, "a"), put(2, 5, 15, "b"), get(3, 20, 21, "a"), get(4, 22, 23, "b")}));
}

// ---- operators

raft::Members MembersOf(std::vector<MemberId> voters, std::vector<MemberId> learners) {
  raft::Members members{.voters = std::move(voters), .learners = std::move(learners)};
  for (const MemberId id : members.All()) {
    MemberRecord record;
    record.name = "m";
    record.peer_urls = {fmt::format("http://m{}:2380", id)};
    members.records[id] = Encode(record);
  }
  return members;
}

ListedMember ListedAs(MemberId id, bool learner = false) {
  return {
      .id = id, .learner = learner, .started = true, .urls = {fmt::format("http://m{}:2380", id)}};
}

TEST_CASE("responses to membership requests are compared with the committed configurations") {
  using enum MemberRequest::Kind;
  // A learner is added, promoted and removed.
  const std::vector<Configuration> known = {{.since = 0, .members = MembersOf({1, 2, 3}, {})},
                                            {.since = 10, .members = MembersOf({1, 2, 3}, {4})},
                                            {.since = 20, .members = MembersOf({1, 2, 3, 4}, {})},
                                            {.since = 30, .members = MembersOf({1, 2, 3}, {})}};
  const std::deque<MemberOperation> told = {
      {.request = {.kind = kAddLearner, .urls = {"http://m4:2380"}},
       .invoked = 5,
       .returned = 12,
       .added = 4,
       .members = {ListedAs(1), ListedAs(2), ListedAs(3), ListedAs(4, true)}},
      {.request = {.kind = kPromote, .member = 4},
       .invoked = 13,
       .returned = 22,
       .members = {ListedAs(1), ListedAs(2), ListedAs(3), ListedAs(4)}},
      {.request = {.kind = kRemove, .member = 4},
       .invoked = 25,
       .returned = 31,
       .members = {ListedAs(1), ListedAs(2), ListedAs(3)}},
      {.request = {.kind = kPromote, .member = 1},
       .invoked = 32,
       .returned = 33,
       .refusal = "etcdserver: can only promote a learner member"}};
  const auto fault = [&](const std::deque<MemberOperation>& operations) {
    return CheckMemberOperations(operations, known, /*all=*/true).value_or("");
  };
  CHECK(fault(told) == "");

  std::deque<MemberOperation> other = told;
  other[1].returned = 18;  // Before the promotion was committed.
  CHECK(fault(other).find("no configuration shows its result") != std::string::npos);
  other = told;
  other[2].members.pop_back();
  CHECK(fault(other).find("no configuration shows its result") != std::string::npos);
  other = told;
  other[3].refusal = "etcdserver: member not found";
  CHECK(fault(other).find("no configuration justifies that") != std::string::npos);
  other = told;
  other[2].refusal = "etcdserver: unhealthy cluster";  // But the member was removed.
  CHECK(fault(other).find("nobody asked for that") != std::string::npos);
  other = told;
  other[2].refusal = "etcdserver: request timed out";  // The outcome is unknown.
  CHECK(fault(other) == "");
}

// A native put of the key "k" that is sent at `at` and is acknowledged a millisecond later.
Operation NativePutAt(OperationId id, Time at, int64_t ttl, bool keep_ttl) {
  Operation put{.id = id,
                .invoked = at,
                .returned = at + kMillisecond,
                .request = {.kind = Kind::kTxn, .method = NativeMethod::kBatch}};
  put.request.then.push_back({.key = "k", .ttl = ttl, .keeps_lease = keep_ttl});
  put.outcome = Outcome::kAnswered;
  put.answer = {.revision = static_cast<int64_t>(id) + 1, .succeeded = true};
  return put;
}

TEST_CASE("a key may expire only after the TTL that it still has") {
  const auto may_expire = [](int64_t second_ttl, bool keep_ttl, Time at) {
    const Operations history = {NativePutAt(1, 0, 2, false),
                                NativePutAt(2, kSecond, second_ttl, keep_ttl)};
    std::vector<CommittedCommand> log = {{.id = 1}, {.id = 2, .at = kSecond}, {.at = at}};
    log.back().expired_keys[4].emplace_back("k");
    return !CheckLeases(history, log, {}, 1000).has_value();
  };
  CHECK(may_expire(0, true, 2 * kSecond));
  CHECK_FALSE(may_expire(0, true, 1900 * kMillisecond));
  CHECK(may_expire(2, false, 3 * kSecond));
  CHECK_FALSE(may_expire(2, false, 2900 * kMillisecond));
  CHECK_FALSE(may_expire(0, false, 9 * kSecond));
}

TEST_CASE("an increment must return the sum of all increments in the log") {
  const auto may_return = [](int64_t sum) {
    const Request add{
        .kind = Kind::kTxn, .then = {{.key = "n", .delta = 5}}, .method = NativeMethod::kIncrement};
    const Operations history = {{.id = 1, .returned = kSecond, .request = add},
                                {.id = 2,
                                 .returned = kSecond,
                                 .request = add,
                                 .outcome = Outcome::kAnswered,
                                 .answer = {.revision = 3, .count = sum, .succeeded = true}}};
    return !CheckHistory(history, {{.id = 1}, {.id = 2}}).has_value();
  };
  CHECK(may_return(10));
  CHECK_FALSE(may_return(5));
  CHECK_FALSE(may_return(15));
}

TEST_CASE("a native get may miss a key only if it overlaps the put") {
  const auto may_miss = [](Time sent) {
    const Operation miss{
        .id = 2,
        .invoked = sent,
        .returned = 2 * kSecond,
        .request = {.kind = Kind::kRange, .key = "k", .method = NativeMethod::kGet},
        .outcome = Outcome::kAnswered};
    const Operations history = {NativePutAt(1, 0, 0, false), miss};
    const std::vector<CommittedCommand> log = {{.id = 1}};
    return !CheckHistory(history, log).has_value();
  };
  CHECK(may_miss(0));
  CHECK_FALSE(may_miss(kSecond));
}

}  // namespace
}  // namespace kv::sim
