// Tests of the file with entries that the log has dropped.
#include "server/replica/backlog.h"

#include <rocksdb/env.h>

#include <catch2/catch_test_macros.hpp>
#include <filesystem>
#include <fstream>
#include <string>

#include "tests/support/temporary_directory.h"

namespace kv {
namespace {

// Entries (after, last], of sizes from none to some tens of KiB.
raft::BacklogEntries Entries(Position after, Index last) {
  raft::BacklogEntries kept{.after = after, .entries = {}};
  for (Index index = after.index + 1; index <= last; ++index) {
    kept.entries.push_back(MakeEntry(index, 2 + index / 100, EntryKind::kCommand,
                                     std::string(index * 7919 % 40'000, 'x')));
  }
  return kept;
}

}  // namespace

TEST_CASE("a backlog returns its entries in parts, from any index") {
  const test::TemporaryDirectory place;
  Backlog backlog(rocksdb::Env::Default(), place.path("backlog"));
  const Position begin{.index = 50, .term = 2};
  const raft::BacklogEntries first = Entries(begin, 200);
  REQUIRE(backlog.Append(first).ok());
  const raft::BacklogEntries second = Entries(first.entries.back()->position(), 300);
  REQUIRE(backlog.Append(second).ok());
  std::vector<EntryPtr> all = first.entries;
  all.insert(all.end(), second.entries.begin(), second.entries.end());

  for (const Index after : {Index{50}, Index{51}, Index{173}, Index{200}, Index{299}}) {
    Position at = after == 50 ? begin : all[after - 51]->position();
    while (at.index < 300) {
      const auto part = backlog.Read(at.index, 100'000);
      REQUIRE(part.ok());
      CHECK(part->prev == at);
      REQUIRE_FALSE(part->entries.empty());
      for (const EntryPtr& entry : part->entries) {
        REQUIRE(*entry == *all[at.index - 50]);
        at = entry->position();
      }
    }
  }
  CHECK(backlog.Read(120, 0)->prev == all[69]->position());
  CHECK(backlog.Read(120, 0)->entries.empty());
  CHECK(backlog.Read(120, 1)->entries.size() == 1);
  CHECK(backlog.Read(49, 1).status().code() == absl::StatusCode::kNotFound);
  CHECK(backlog.Read(301, 1).status().code() == absl::StatusCode::kNotFound);
}

TEST_CASE("a backlog does not fill a small disk") {
  struct SmallDisk : rocksdb::EnvWrapper {
    using EnvWrapper::EnvWrapper;
    rocksdb::Status GetFreeSpace(const std::string&, uint64_t* bytes) override {
      *bytes = 1'000'000;
      return rocksdb::Status::OK();
    }
  } disk(rocksdb::Env::Default());
  const test::TemporaryDirectory place;
  Backlog backlog(&disk, place.path("backlog"));
  REQUIRE(backlog.Append(Entries({.index = 5, .term = 2}, 30)).ok());
  CHECK(absl::IsResourceExhausted(backlog.Append(Entries({.index = 30, .term = 2}, 31))));
}

TEST_CASE("a backlog refuses gaps, can be cleared, and reports corruption") {
  const test::TemporaryDirectory place;
  Backlog backlog(rocksdb::Env::Default(), place.path("backlog"));
  REQUIRE(backlog.Append(Entries({.index = 5, .term = 1}, 20)).ok());
  CHECK_FALSE(backlog.Append(Entries({.index = 21, .term = 2}, 22)).ok());
  backlog.Clear();
  CHECK_FALSE(std::filesystem::exists(place.path("backlog")));
  REQUIRE(backlog.Append(Entries({.index = 30, .term = 2}, 40)).ok());
  REQUIRE(backlog.Read(30, 1'000'000)->entries.size() == 10);
  std::fstream(place.path("backlog"), std::ios::in | std::ios::out | std::ios::binary)
      .seekp(30)
      .put('y');
  CHECK(backlog.Read(30, 1'000'000).status().code() == absl::StatusCode::kDataLoss);
  CHECK(absl::IsDataLoss(backlog.Read(31, 0).status()));
  std::filesystem::resize_file(place.path("backlog"), 0);
  CHECK(absl::IsDataLoss(backlog.Read(30, 1'000'000).status()));
}

}  // namespace kv
