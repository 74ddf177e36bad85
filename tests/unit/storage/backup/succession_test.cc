// Which backup under a URL may be restored without an operator.
#include "storage/backup/succession.h"

#include <algorithm>
#include <catch2/catch_test_macros.hpp>

namespace kv::backup {
namespace {

using Ids = std::vector<uint64_t>;
constexpr Revision kBillion = 1'000'000'000;

// A backup URL. Each cluster's clock is a day behind that of the one before, so time proves
// nothing.
struct SharedUrl {
  // Starts the cluster `id`, empty or with the data that `source` had at `revision`.
  void Start(uint64_t id, uint64_t source = 0, Revision revision = 1) {
    Relations relations;
    for (const ClusterBackup& other : all) relations.seen.push_back(other.id);
    if (source != 0) {
      relations.sources = Head(source).relations->sources;
      relations.sources.push_back({source, revision});
      revision = revision % kBillion + std::ssize(all) * kBillion;
    }
    const Point start{2, revision, absl::FromUnixSeconds(1'800'000'000 - 86400 * std::ssize(all))};
    all.push_back({id, {.last = start, .restorable = {}, .hash = {}, .first = start}});
    all.back().head.relations = relations;
  }
  void Write(uint64_t id, Revision count) { Head(id).last.revision += count; }
  void See(uint64_t id, uint64_t other) { Head(id).relations->seen.push_back(other); }
  BackupHead& Head(uint64_t id) { return std::ranges::find(all, id, &ClusterBackup::id)->head; }
  Ids Candidates() const { return FindCandidates(all); }

  SharedUrl() {
    Start(1);
    Write(1, 99);
  }
  std::vector<ClusterBackup> all;
};

TEST_CASE_METHOD(SharedUrl, "a chain of restores is one history, even without its middle") {
  Start(2, 1, 100);
  Write(2, 5);
  Start(3, 2, kBillion + 105);
  CHECK(Candidates() == Ids{3});
  all.erase(all.begin() + 1);
  CHECK(Candidates() == Ids{3});
}

TEST_CASE_METHOD(SharedUrl, "a drill does not continue production") {
  Start(2, 1, 100);
  Write(2, 500);
  SECTION("production writes again") { Write(1, 1); }
  SECTION("production is idle, but running") { See(1, 2); }
  CHECK(Candidates() == Ids{1, 2});

  Start(3, 2, kBillion + 600);  // A drill of the drill.
  CHECK(Candidates() == Ids{1, 3});
  all.erase(all.begin() + 1);
  CHECK(Candidates() == Ids{1, 3});
}

TEST_CASE_METHOD(SharedUrl, "other forks leave the choice to an operator") {
  SECTION("two restores of one state") {
    Start(2, 1, 100);
    Start(3, 1, 100);
    CHECK(Candidates() == Ids{2, 3});
  }
  SECTION("a restore of an older state") {
    Start(2, 1, 99);
    CHECK(Candidates() == Ids{1, 2});
  }
  SECTION("an empty cluster") {
    Start(2);
    CHECK(Candidates() == Ids{1, 2});
  }
  SECTION("two timelines of the source") {
    all.push_back({TimelineId(1, 1), Head(1)});
    Start(2, 1, 100);
    CHECK(Candidates() == Ids{1, TimelineId(1, 1), 2});
  }
}

TEST_CASE_METHOD(SharedUrl, "a forced recovery may keep more than the backup had") {
  Start(2, 1, 103);
  CHECK(Candidates() == Ids{2});
}

TEST_CASE_METHOD(SharedUrl, "a cluster that never had a key does not block its replacement") {
  Write(1, -99);
  Start(2);
  Write(2, 5);
  CHECK(Candidates() == Ids{2});
  See(1, 2);
  CHECK(Candidates() == Ids{1, 2});
}

TEST_CASE_METHOD(SharedUrl, "backups of 0.3.0 are compared by revision and time") {
  Start(2, 1, 100);
  Head(2).first.time = Head(1).last.time + absl::Minutes(1);
  Head(1).relations.reset();
  Head(2).relations.reset();
  CHECK(Candidates() == Ids{2});
  CHECK(MayHaveUsedSetting(all[1], all, 7));
  CHECK(!MayHaveUsedSetting(all[0], all, 7));
  SECTION("production has written, by a clock that is behind") { Write(1, 1); }
  SECTION("production has sent a heartbeat") { Head(1).last.time += absl::Minutes(5); }
  SECTION("production has been upgraded") { Head(1).relations = Relations{.seen = {2}}; }
  SECTION("the clusters are unrelated") { Head(2).first.revision = 5000; }
  CHECK(Candidates() == Ids{1, 2});
}

TEST_CASE_METHOD(SharedUrl, "a head keeps its relations, and begins like that of 0.3.0") {
  Start(2, 1, 100);
  BackupHead& head = Head(2);
  head.relations->restore_setting = 7;
  const std::string bytes = head.Encode();
  CHECK(BackupHead::Decode(bytes) == head);
  CHECK(MayHaveUsedSetting(all[1], all, 7));
  CHECK(!MayHaveUsedSetting(all[1], all, 8));
  head.relations.reset();
  CHECK(bytes.starts_with(head.Encode()));
  CHECK(BackupHead::Decode(head.Encode()) == head);
}

}  // namespace
}  // namespace kv::backup
