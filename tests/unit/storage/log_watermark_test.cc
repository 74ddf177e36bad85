#include "storage/log/log_watermark.h"

#include <catch2/catch_test_macros.hpp>

#include "base/status.h"
#include "storage/disk/files.h"
#include "tests/support/fault_disk.h"
#include "tests/unit/storage/says.h"

namespace kv::test {
namespace {

constexpr LogWatermark::Owner kOwner{.cluster_id = 0xc1, .member_id = 0xa1};

struct LogWithWatermark {
  explicit LogWithWatermark(FaultDisk& on) : disk(on), store(OpenDatabase(on)) {
    auto loaded = store.Load();
    INFO(Describe(loaded.status()));
    REQUIRE(loaded.ok());
    contents = *std::move(loaded);
  }
  static std::unique_ptr<Database> OpenDatabase(FaultDisk& on) {
    DatabaseOptions options;
    options.memtable_bytes = size_t{1} << 20;
    options.background_jobs = 1;
    auto opened = OpenRocksDatabase(on.env(), "/log", options);
    INFO(Describe(opened.status()));
    REQUIRE(opened.ok());
    AwaitFlushesAndDeletions();
    return *std::move(opened);
  }
  absl::StatusOr<std::unique_ptr<LogWatermark>> TryWatermark(LogWatermark::Owner owner = kOwner) {
    return LogWatermark::Open(disk.env(), "/log/FLOOR", owner, contents);
  }
  std::unique_ptr<LogWatermark> OpenWatermark() {
    auto opened = TryWatermark();
    INFO(Describe(opened.status()));
    REQUIRE(opened.ok());
    return *std::move(opened);
  }
  void Commit(LogWatermark& watermark, const LogUpdate& update) {
    REQUIRE(watermark.LowerFor({&update, 1}).ok());
    REQUIRE(store.Commit({&update, 1}).ok());
  }

  FaultDisk& disk;
  LogStore store;
  LogStore::Contents contents;
};

LogUpdate Append(Term promised, Index first, std::vector<Term> terms) {
  LogUpdate update{
      .hard_state = HardState{.term = promised, .vote = 0}, .reset = {}, .entries = {}};
  for (const Term term : terms) {
    update.entries.push_back(MakeEntry(first, term, EntryKind::kCommand, "data"));
    ++first;
  }
  return update;
}

// Checks a log against the floor of a log with the entries 1@1 2@1 3@2 (index@term).
absl::Status WatermarkBeside(const LogStore::Contents& contents) {
  FaultDisk disk;
  LogWithWatermark log(disk);
  const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
  log.Commit(*watermark, Append(2, 1, {1, 1, 2}));
  REQUIRE(watermark->Raise(2, log.store).ok());
  return LogWatermark::Open(disk.env(), "/log/FLOOR", kOwner, contents).status();
}

LogStore::Contents Contents(HardState hard_state, Position base, const LogUpdate& update) {
  LogStore::Contents contents;
  contents.hard_state = hard_state;
  contents.base = base;
  contents.entries = update.entries;
  return contents;
}

TEST_CASE("the commit index survives a restart, unless 0.1.0 has written it") {
  FaultDisk disk;
  {
    LogWithWatermark log(disk);
    const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
    log.Commit(*watermark, Append(2, 1, {1, 1, 2}));
    REQUIRE(watermark->Raise(2, log.store).ok());
  }
  LogWithWatermark log(disk);
  CHECK(log.OpenWatermark()->mark().commit == 2);

  std::string file = ReadFile(disk.env(), "/log/FLOOR").value().value();
  const size_t bytes = RecordBytes(file);
  Record newest = DecodeRecord(file.substr(4096, bytes), "kvd floor", "").value();
  newest.format = 1;
  file.replace(4096, bytes, EncodeRecord(newest));
  REQUIRE(WriteFileAtomically(disk.env(), "/log/FLOOR", file).ok());
  CHECK(log.OpenWatermark()->mark() == LogWatermark::Mark{.term = 2, .commit = 0, .last = {3, 2}});
}

TEST_CASE("the floor rises with the durable log, never above it") {
  FaultDisk disk;
  LogWithWatermark log(disk);
  const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
  CHECK(watermark->mark() == LogWatermark::Mark{});
  log.Commit(*watermark, Append(1, 1, {1, 1, 1}));
  REQUIRE(watermark->Raise(9, log.store).ok());
  CHECK(watermark->mark() ==
        LogWatermark::Mark{.term = 1, .commit = 3, .last = {.index = 3, .term = 1}});
  const size_t before = disk.operations();
  REQUIRE(watermark->Raise(2, log.store).ok());
  CHECK(disk.operations() == before);

  FaultDisk after(disk.image().AfterPowerLoss(PowerLoss::kDropAll, 1));
  LogWithWatermark reopened(after);
  CHECK(reopened.OpenWatermark()->mark() == watermark->mark());
}

TEST_CASE("a log that contains less than the floor is refused with both positions") {
  const LogUpdate all = Append(2, 1, {1, 1, 2});
  CHECK(WatermarkBeside(Contents({.term = 2, .vote = 0}, {}, all)).ok());
  CHECK(WatermarkBeside(Contents({.term = 9, .vote = 0}, {}, Append(9, 1, {1, 1, 2, 9}))).ok());
  CHECK(WatermarkBeside(Contents({.term = 9, .vote = 0}, {.index = 7, .term = 8}, {})).ok());

  const absl::Status shorter =
      WatermarkBeside(Contents({.term = 2, .vote = 0}, {}, Append(2, 1, {1, 1})));
  CHECK(shorter.code() == absl::StatusCode::kDataLoss);
  CHECK(Says(shorter, "ends at index 2 (term 1)"));
  CHECK(Says(shorter, "reached index 3 (term 2)"));
  CHECK(Says(WatermarkBeside(Contents({.term = 2, .vote = 0}, {}, Append(2, 1, {1, 1, 1}))),
             "but not index 3 of term 2"));
  CHECK(Says(WatermarkBeside(Contents({.term = 1, .vote = 0}, {}, all)), "hard state has term 1"));
  CHECK(Says(WatermarkBeside({}), "ends at index 0"));
}

TEST_CASE("a log without a vote that the floor recorded is refused") {
  FaultDisk disk;
  LogWithWatermark log(disk);
  const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
  const LogUpdate vote{.hard_state = HardState{.term = 5, .vote = 8}, .reset = {}, .entries = {}};
  log.Commit(*watermark, vote);
  REQUIRE(watermark->Raise(0, log.store).ok());
  const auto beside = [&disk](HardState hard_state) {
    return LogWatermark::Open(disk.env(), "/log/FLOOR", kOwner, Contents(hard_state, {}, {}))
        .status();
  };
  CHECK(beside({.term = 5, .vote = 8}).ok());
  CHECK(beside({.term = 6, .vote = 0}).ok());
  CHECK(Says(beside({.term = 5, .vote = 0}), "a vote for member 0000000000000000 in term 5"));
  CHECK(Says(beside({.term = 4, .vote = 8}), "hard state has term 4"));
}

TEST_CASE("the floor is lowered before the log is cut below it, and only then") {
  FaultDisk disk;
  LogWithWatermark log(disk);
  const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
  log.Commit(*watermark, Append(1, 1, {1, 1, 1, 1}));
  REQUIRE(watermark->Raise(2, log.store).ok());

  const LogUpdate more = Append(2, 5, {2});
  REQUIRE(watermark->LowerFor({&more, 1}).ok());
  CHECK(watermark->mark().last == Position{.index = 4, .term = 1});

  const LogUpdate cut = Append(2, 4, {2});
  REQUIRE(watermark->LowerFor({&cut, 1}).ok());
  CHECK(watermark->mark() ==
        LogWatermark::Mark{.term = 1, .commit = 2, .last = {.index = 3, .term = 0}});
  // Durable before the log changes, and true before and after it does.
  for (const bool committed : {false, true}) {
    if (committed) REQUIRE(log.store.Commit({&cut, 1}).ok());
    FaultDisk after(disk.image().AfterPowerLoss(PowerLoss::kDropAll, 1));
    LogWithWatermark reopened(after);
    CHECK(reopened.OpenWatermark()->mark() == watermark->mark());
  }
}

TEST_CASE("a floor that a dead process had lowered does not rise again") {
  const LogUpdate cut = Append(2, 4, {2});
  FaultDisk disk;
  {
    LogWithWatermark log(disk);
    const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
    log.Commit(*watermark, Append(1, 1, {1, 1, 1, 1}));
    REQUIRE(watermark->Raise(2, log.store).ok());
    // Between the write and its sync.
    disk.FailAt(disk.operations() + 1, FaultDisk::Fault::kCut, FaultDisk::Repeat::kOnce);
    REQUIRE_FALSE(watermark->LowerFor({&cut, 1}).ok());
  }
  FaultDisk revived(disk.image().AfterPowerLoss(PowerLoss::kProcessOnly, 1));
  LogWithWatermark log(revived);
  const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
  REQUIRE(watermark->mark().last.index == 3);
  log.Commit(*watermark, cut);
  FaultDisk after(revived.image().AfterPowerLoss(PowerLoss::kDropAll, 1));
  CHECK(LogWithWatermark(after).OpenWatermark()->mark() == watermark->mark());
}

TEST_CASE("a reset lowers the floor if it removes the floor's position") {
  FaultDisk disk;
  LogWithWatermark log(disk);
  const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
  log.Commit(*watermark, Append(1, 1, {1, 1, 1, 1}));
  REQUIRE(watermark->Raise(2, log.store).ok());
  LogUpdate reset{.hard_state = HardState{.term = 2, .vote = 0},
                  .reset = Position{.index = 3, .term = 2},
                  .entries = {}};
  log.Commit(*watermark, reset);
  CHECK(watermark->mark() ==
        LogWatermark::Mark{.term = 1, .commit = 2, .last = {.index = 3, .term = 0}});
  FaultDisk after(disk.image().AfterPowerLoss(PowerLoss::kDropAll, 1));
  CHECK(LogWithWatermark(after).TryWatermark().ok());

  reset.reset = Position{.index = 9, .term = 2};
  const size_t before = disk.operations();
  REQUIRE(watermark->LowerFor({&reset, 1}).ok());
  CHECK(disk.operations() == before);
}

TEST_CASE("a floor of another member is refused") {
  FaultDisk disk;
  LogWithWatermark log(disk);
  static_cast<void>(log.OpenWatermark());
  const auto refused = log.TryWatermark({.cluster_id = 0xc1, .member_id = 0xa2});
  REQUIRE(refused.status().code() == absl::StatusCode::kFailedPrecondition);
  CHECK(Says(refused.status(), "00000000000000a2"));
  CHECK_FALSE(log.TryWatermark({.cluster_id = 0xc2, .member_id = 0xa1}).ok());
}

TEST_CASE("a log without its floor is refused") {
  FaultDisk disk;
  {
    LogWithWatermark log(disk);
    const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
    log.Commit(*watermark, Append(1, 1, {1}));
  }
  REQUIRE(RemoveFile(disk.env(), "/log/FLOOR").ok());
  LogWithWatermark log(disk);
  CHECK(Says(log.TryWatermark().status(), "/log/FLOOR is missing"));
}

TEST_CASE("a torn write of the floor leaves the previous one valid") {
  FaultDisk disk;
  LogWithWatermark log(disk);
  const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
  log.Commit(*watermark, Append(1, 1, {1}));
  REQUIRE(watermark->Raise(1, log.store).ok());
  const LogWatermark::Mark before = watermark->mark();
  log.Commit(*watermark, Append(1, 2, {1}));
  const size_t begin = disk.operations();
  DiskImage image = disk.image();
  REQUIRE(watermark->Raise(2, log.store).ok());
  const std::vector<DiskOperation> trace = disk.trace();
  REQUIRE(trace.size() > begin);
  for (size_t i = begin; i < trace.size(); ++i) {
    image.Apply(trace[i]);
    for (const PowerLoss policy : kPowerLosses) {
      for (uint64_t seed = 0; seed < 16; ++seed) {
        FaultDisk after(image.AfterPowerLoss(policy, seed));
        const auto opened =
            LogWatermark::Open(after.env(), "/log/FLOOR", kOwner,
                               Contents({.term = 1, .vote = 0}, {}, Append(1, 1, {1, 1})));
        REQUIRE(opened.ok());
        CHECK(((*opened)->mark() == before || (*opened)->mark() == watermark->mark()));
        if (i + 1 == trace.size()) CHECK((*opened)->mark() == watermark->mark());
      }
    }
  }
}

TEST_CASE("a floor with one damaged slot uses the other, with two it is refused") {
  FaultDisk disk;
  LogWithWatermark log(disk);
  {
    const std::unique_ptr<LogWatermark> watermark = log.OpenWatermark();
    log.Commit(*watermark, Append(1, 1, {1, 1}));
    REQUIRE(watermark->Raise(1, log.store).ok());
    REQUIRE(watermark->Raise(2, log.store).ok());
  }
  DiskImage image = disk.image();
  const InodeId inode = image.Find("/log/FLOOR").value();
  image.FlipBit(inode, 40, 0);
  const auto contents = Contents({.term = 1, .vote = 0}, {}, Append(1, 1, {1, 1}));
  FaultDisk one(image);
  CHECK(LogWatermark::Open(one.env(), "/log/FLOOR", kOwner, contents).ok());
  image.FlipBit(inode, 4096 + 40, 0);
  FaultDisk both(image);
  const auto refused = LogWatermark::Open(both.env(), "/log/FLOOR", kOwner, contents);
  REQUIRE(refused.status().code() == absl::StatusCode::kDataLoss);
  CHECK(Says(refused.status(), "/log/FLOOR is corrupt"));
}

}  // namespace
}  // namespace kv::test
