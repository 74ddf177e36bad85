// Names, chains, plans, bases and the retention, on an archive in memory.
#include <fmt/ranges.h>

#include <catch2/catch_test_macros.hpp>
#include <catch2/matchers/catch_matchers_string.hpp>

#include "storage/backup/base_upload.h"
#include "storage/backup/plan.h"
#include "storage/backup/restorable_end.h"
#include "storage/backup/retention.h"
#include "storage/disk/files.h"
#include "tests/support/fault_disk.h"
#include "tests/support/memory_store.h"

namespace kv::backup {
namespace {

using Catch::Matchers::ContainsSubstring;

absl::Time Second(int64_t second) { return absl::FromUnixSeconds(1'800'000'000 + second); }
// Entry N makes revision N at second N, by a clock that is `ahead`.
Point At(int64_t n, int64_t ahead = 0) { return {static_cast<Index>(n), n, Second(n + ahead)}; }

BackupHead HeadAt(const Point& last) { return {.last = last, .restorable = last, .hash = {}}; }

struct Objects {
  std::string AddLog(int64_t after, int64_t through, int64_t ahead = 0) const {
    std::string entries;
    for (int64_t n = after + 1; n <= through; ++n)
      AppendEntry({.at = At(n, ahead), .data = {}}, entries);
    const Segment segment{At(after, ahead + 1), At(through, ahead)};
    REQUIRE(repository.WriteSegment(segment, entries).ok());
    REQUIRE(repository.WriteHead(HeadAt(segment.to)).ok());
    return kFolder + segment.Name();
  }
  // Each letter of `files` is the content of one file.
  BaseUpload Begin(int64_t n, std::string files, uint64_t oldest_recent = 0) {
    const std::string path = fmt::format("/{}", n);
    REQUIRE(CreateDirectory(disk.env(), path).ok());
    for (size_t i = 0; i < files.size(); ++i) {
      const std::string name = fmt::format("{}/{}.sst", path, i);
      REQUIRE(WriteFileAtomically(disk.env(), name, files.substr(i, 1)).ok());
    }
    std::vector<Base> recent = repository.ListBases().value();
    std::erase_if(recent, [&](const Base& base) { return base.serial < oldest_recent; });
    return BaseUpload::Begin(repository, {disk.env(), path, At(n)}, recent).value();
  }
  static BaseUpload Finish(BaseUpload upload) {
    while (!upload.Step().value()) continue;
    return upload;
  }
  std::string AddBase(int64_t n, std::string files = "a") {
    return kFolder + Finish(Begin(n, std::move(files))).base().Name();
  }
  std::string Chains() const {
    std::vector<std::string> ranges;
    for (const Chain& chain : Planner::Open(repository)->Chains()) {
      ranges.push_back(fmt::format("{}..{}", chain.begin.index, chain.end.index));
    }
    return fmt::format("{}", fmt::join(ranges, " "));
  }
  std::string Choose(const Target& target = {}) const {  // "base..end", or the error.
    const absl::StatusOr<Plan> plan = Planner::Open(repository)->Choose(target);
    if (!plan.ok()) return std::string(Message(plan.status()));
    return fmt::format("{}..{}", plan->base.at.index, plan->end.index);
  }

  static constexpr char kFolder[] = "0000000000000007/";
  test::FaultDisk disk{test::DiskImage(), test::FaultDisk::Trace::kNone};
  test::MemoryStore store;
  Repository repository{&store, 7, Keyring::Parse(NewSecretKey()).value()};
};

TEST_CASE("the restorable end lies before a gap and before damaged objects") {
  Objects objects;
  const auto end = [&objects] {
    const RestorableEnd found = FindRestorableEnd(objects.repository).value();
    return fmt::format("{}{}", found.at.index, found.complete ? " complete" : "");
  };
  CHECK(absl::IsDataLoss(FindRestorableEnd(objects.repository).status()));
  objects.AddBase(10);
  objects.AddLog(10, 15);
  const std::string last = objects.AddLog(15, 20);
  CHECK(end() == "20 complete");
  objects.AddLog(25, 30);
  CHECK(end() == "20");
  const std::string base = objects.AddBase(27, "b");
  CHECK(end() == "30 complete");
  objects.store.objects.at(base).clear();
  CHECK(end() == "20");
  objects.store.objects.at(last).clear();
  CHECK(end() == "15");
}

TEST_CASE("names keep their format, and other names are foreign") {
  const std::string nine = "0000000000000009_9_2027-01-15T08-00-09.000Z";
  const std::string ten = "0000000000000010_10_2027-01-15T08-00-10.000Z";
  CHECK(Base::Parse("bases/0000000000000002_" + nine).value().at == At(9));
  CHECK(Base::Parse("bases/0000000000000002_" + nine).value().created == Second(9));
  CHECK(Base::Parse(Base{2, At(9), Second(60)}.Name()).value().created == Second(60));
  CHECK(Segment::Parse("log/" + ten + "_" + nine).value().to == At(10));
  CHECK(Verification::Parse(Verification{2, 9, 10, Second(0)}.Name()).value().IsOf({2, At(9)}));
  CHECK_FALSE(Base::Parse("bases/2_" + nine));
  CHECK_FALSE(Segment::Parse("log/" + nine + "_" + ten));
  CHECK_FALSE(Segment::Parse("log/" + ten + "_" + nine + ".1.tmp"));
  CHECK_FALSE(Segment::Parse(""));
}

TEST_CASE("a target time is RFC 3339 or a duration before now") {
  CHECK(ParseTargetTime("2027-01-15T09:00:05+01:00", {}) == Second(5));
  CHECK(ParseTargetTime("10m ago", Second(600)) == Second(0));
  for (const char* text : {"", "10m", " ago", "2027-01-15T09:00:05", "infinite-future"}) {
    CAPTURE(text);
    CHECK_FALSE(ParseTargetTime(text, {}));
  }
}

TEST_CASE_METHOD(Objects, "a plan ends exactly at its target, or says what can be restored") {
  AddBase(10);
  AddLog(5, 20);
  const std::string middle = AddLog(20, 30);
  const std::string base = AddBase(35);
  const std::string tail = AddLog(30, 40);
  SECTION("an intact archive") {
    CHECK(Choose() == "35..40");
    for (int n = 10; n <= 40; ++n) {
      CHECK(Choose({.revision = n}) == fmt::format("{}..{}", n < 35 ? 10 : 35, n));
      CHECK(Choose({.time = Second(n)}) == Choose({.revision = n}));
    }
    CHECK(Choose({.time = Second(21) - absl::Nanoseconds(1)}) == "10..20");
    for (const int n : {9, 41}) {
      CHECK_THAT(Choose({.revision = n}), ContainsSubstring("restorable from revision 10 "));
      CHECK_THAT(Choose({.time = Second(n)}), ContainsSubstring("restorable from revision 10 "));
    }
  }
  SECTION("only an authentic sign of life extends the time") {
    REQUIRE(repository.WriteHead(HeadAt(At(40, 60))).ok());
    CHECK(Choose({.time = Second(100)}) == "35..40");
    REQUIRE(Repository(&store, 7, {}).WriteHead(HeadAt(At(40, 60))).ok());
    CHECK_THAT(Choose({.time = Second(100)}), ContainsSubstring("head is not encrypted"));
  }
  SECTION("a gap, which segments that overlap can close") {
    store.objects.erase(middle);
    CHECK(Chains() == "10..20 35..40");
    CHECK_THAT(Choose({.time = Second(25)}), ContainsSubstring("cannot be restored"));
    AddLog(18, 26);
    AddLog(22, 33);
    CHECK(Chains() == "10..40");
  }
  SECTION("a gap within one millisecond") {
    const BaseManifest manifest = repository.ReadManifest(repository.ListBases()->back()).value();
    REQUIRE(repository.Put(Base{3, At(45, -5)}.Name(), manifest.Encode()).ok());
    REQUIRE(repository.WriteHead(HeadAt(At(45, -5))).ok());
    CHECK(Choose({.time = Second(40)}) == "45..45");
  }
  SECTION("a missing tail") {
    store.objects.erase(tail);
    CHECK_THAT(Choose(), ContainsSubstring("36 to 40") && ContainsSubstring("--to-revision=35"));
    CHECK(Choose({.revision = 35}) == "35..35");
  }
  SECTION("a missing head") {
    REQUIRE(repository.Delete(kHeadObject).ok());
    CHECK_THAT(Choose(), ContainsSubstring("head is missing"));
  }
  SECTION("a damaged base") {
    store.objects[base].pop_back();
    CHECK(Choose() == "10..40");
  }
  SECTION("a segment under another name") {
    store.objects[middle] = store.objects[tail];
    CHECK_THAT(Choose({.revision = 25}), ContainsSubstring(middle + " is corrupt"));
  }
}

TEST_CASE_METHOD(Objects, "a plan for a time allows for wrong clocks") {
  AddBase(100);
  AddLog(100, 200);
  SECTION("a time that occurred twice is refused") {
    AddLog(200, 300, -80);
    CHECK_THAT(Choose({.time = Second(150)}), ContainsSubstring("ambiguous"));
    CHECK(Choose({.time = Second(110)}) == "100..110");
    CHECK(Choose({.time = Second(210)}) == "100..290");
  }
  SECTION("a clock that was years behind makes all earlier times ambiguous") {
    AddLog(200, 210, -100'000'000);
    AddLog(210, 300);
    CHECK_THAT(Choose({.time = Second(150)}), ContainsSubstring("revision 150 "));
    CHECK(Choose({.time = Second(250)}) == "100..250");
  }
  SECTION("a clock that was years ahead does not affect the other times") {
    AddLog(200, 210, 100'000'000);
    AddLog(210, 300);
    for (const int n : {150, 250}) {
      CHECK(Choose({.time = Second(n)}) == fmt::format("100..{}", n));
    }
    CHECK_THAT(Choose({.time = Second(500)}), ContainsSubstring("does not cover"));
  }
}

TEST_CASE_METHOD(Objects, "a base uploads only the files that it cannot safely share") {
  CHECK(Finish(Begin(1, "abc")).uploaded_bytes() == 3);
  CHECK(Finish(Begin(2, "cbd")).uploaded_bytes() == 1);
  CHECK(Finish(Begin(3, "abd")).uploaded_bytes() == 1);  // The old "a" may expire.
  CHECK(Finish(Begin(4, "abd", 4)).uploaded_bytes() == 3);
  BaseUpload overtaken = Begin(5, "e");
  CHECK_FALSE(overtaken.Step().value());
  CHECK(Finish(Begin(6, "e")).uploaded_bytes() == 0);
  CHECK(absl::IsAborted(overtaken.Step().status()));
  repository = Repository(&store, 7, {});
  CHECK(Finish(Begin(7, "e")).uploaded_bytes() == 1);
  CHECK(Finish(Begin(8, "ef")).uploaded_bytes() == 1);
  CHECK(Finish(Begin(9, "ef", 7)).uploaded_bytes() == 1);  // "e" is too old.
}

TEST_CASE_METHOD(Objects, "the retention deletes only what no restore needs") {
  std::map<int, std::string> bases;
  for (int n = 10; n <= 90; n += 10) {
    bases[n] = AddBase(n, fmt::format("a{}", n / 10));
    AddLog(n, n + 10);
  }
  const auto expire = [this](int64_t now, absl::Duration watched = {}, bool verifies = false) {
    REQUIRE(DeleteExpired(repository, *TakeInventory(repository, {}), absl::Seconds(40),
                          Second(now), watched, verifies)
                .ok());
    return Chains();
  };
  SECTION("shared files and those of an unfinished base stay") {
    CHECK(Begin(100, "z").Step().ok());
    CHECK(expire(99) == "50..100");
    CHECK(expire(100) == "60..100");
    CHECK(repository.ListSegments(0)->size() == 4);
    CHECK(repository.ListFiles()->size() == 1 + 4 + 1);
  }
  SECTION("a clock jumps") {
    CHECK(expire(-100'000'000) == "10..100");
    CHECK(expire(100'000'000) == "70..100");
    CHECK(expire(200'000'000) == "70..100");
  }
  SECTION("objects also expire if no new base fits into the store") {
    CHECK(expire(200, absl::Seconds(100)) == "90..100");
  }
  SECTION("the newest verified chain stays") {
    REQUIRE(repository.Put(Verification{1, 10, 15}.Name(), std::string()).ok());
    REQUIRE(repository.Put(Verification{2, 20, 25}.Name(), std::string()).ok());
    CHECK(expire(100, {}, true) == "20..100");
    CHECK(expire(100) == "20..30 60..100");
  }
  SECTION("the oldest base stays until an authentic verification exists") {
    store.objects[kFolder + Verification{9, 90, 100}.Name()];
    CHECK(expire(100, {}, true) == "10..100");
  }
  SECTION("forged bases neither age the others nor use up the serials") {
    store.objects[kFolder + Base{10, At(60)}.Name()];
    store.objects[kFolder + Base{11, At(80)}.Name()];
    store.objects[kFolder + Base{9'999'999'999'999'999, At(80)}.Name()];
    CHECK(expire(100) == "60..100");
    CHECK(Begin(100, "z").base().serial == 12);
  }
  SECTION("a damaged base does not replace an older one") {
    store.objects[bases[60]].pop_back();
    CHECK(expire(100) == "50..100");
  }
  SECTION("foreign objects and other clusters stay") {
    std::vector<std::string> foreign;
    for (const auto& [name, bytes] : store.objects) foreign.push_back("1" + name.substr(1));
    for (const char* folder : {"", kLogFolder, kBasesFolder, kFilesFolder, kVerifiedFolder}) {
      foreign.push_back(fmt::format("{}{}0.txt", kFolder, folder));
    }
    for (const std::string& name : foreign) store.objects[name] = "x";
    CHECK(expire(100) == "60..100");
    for (const std::string& name : foreign) CHECK(store.objects.contains(name));
    CHECK(absl::IsFailedPrecondition(Repository::Find(&store, 0, {}, {}).status()));
  }
}

}  // namespace
}  // namespace kv::backup
