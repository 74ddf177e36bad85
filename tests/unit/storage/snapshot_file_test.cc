#include "storage/snapshot/snapshot_file.h"

#include <rocksdb/env.h>

#include <catch2/catch_test_macros.hpp>
#include <iostream>

#include "base/status.h"
#include "storage/db/database.h"
#include "storage/disk/files.h"
#include "storage/etcd/import.h"
#include "storage/snapshot/restore.h"
#include "tests/support/crash.h"
#include "tests/support/fault_disk.h"
#include "tests/support/seed.h"
#include "tests/unit/storage/says.h"

namespace kv::test {
namespace {

constexpr uint64_t kClusterId = 0xc1;

// A complete snapshot of a small database in /snapshot.
Snapshot MakeState(FaultDisk& disk) {
  DatabaseOptions options;
  options.write_ahead_log = false;
  options.memtable_bytes = size_t{1} << 20;
  options.background_jobs = 1;
  auto database = OpenRocksDatabase(disk.env(), "/state", options);
  Must(database.status());
  WriteSet writes;
  for (int i = 0; i < 100; ++i) writes.Put(fmt::format("key{}", i), std::string(30, 'v'));
  Must((*database)->Write(writes, Sync::kNo));
  Must((*database)->Flush());
  Must((*database)->Checkpoint("/snapshot").status());
  auto snapshot = WriteManifest(disk.env(), "/snapshot", {.index = 7, .term = 3}, "members");
  Must(snapshot.status());
  return *std::move(snapshot);
}

std::string MakeBackup(FaultDisk& disk) {
  Snapshot snapshot = MakeState(disk);
  SnapshotFileHeader header{.cluster_id = kClusterId,
                            .cluster_version = 2,
                            .revision = 41,
                            .compacted = 12,
                            .keys = 100,
                            .manifest = snapshot.manifest};
  SnapshotFileSource source(disk.env(), std::move(snapshot), std::move(header));
  std::string bytes;
  uint64_t left = UINT64_MAX;
  while (true) {
    const auto piece = source.Next();
    Must(piece.status());
    if (piece->bytes.empty()) return bytes;
    CHECK(piece->bytes.size() <= (size_t{1} << 20));
    CHECK(piece->left <= left);
    left = piece->left;
    bytes += piece->bytes;
  }
}

void WriteFile(FaultDisk& disk, const std::string& path, const std::string& bytes) {
  Must(WriteFileAtomically(disk.env(), path, bytes));
}

TEST_CASE("a backup contains its snapshot and ends with the checksum that etcd's tools expect") {
  FaultDisk disk;
  const std::string bytes = MakeBackup(disk);
  CHECK(bytes.size() % 512 == 32);
  Sha256 sum;
  sum.Append(std::string_view(bytes).substr(0, bytes.size() - 32));
  CHECK(sum.Finish() == bytes.substr(bytes.size() - 32));
  // The copy that it was read from is gone.
  CHECK(!FileExists(disk.env(), "/snapshot").value());

  WriteFile(disk, "/b", bytes);
  const auto backup = ReadSnapshotFile(disk.env(), "/b", CheckSha256::kYes, "/out");
  Must(backup.status());
  CHECK(backup->bytes == bytes.size() - 32);
  CHECK(backup->header.cluster_id == kClusterId);
  CHECK(backup->header.cluster_version == 2);
  CHECK(backup->header.revision == 41);
  CHECK(backup->header.compacted == 12);
  CHECK(backup->header.keys == 100);

  FaultDisk after(disk.image().AfterPowerLoss(PowerLoss::kDropAll, 1));
  const auto verified = VerifySnapshot(after.env(), "/out");
  Must(verified.status());
  CHECK(EncodeManifest(verified->manifest) == EncodeManifest(backup->header.manifest));
  DatabaseOptions options;
  options.write_ahead_log = false;
  options.create_if_missing = false;
  auto database = OpenRocksDatabase(after.env(), "/out", options);
  Must(database.status());
  CHECK((*database)->Get("key77").value() == std::string(30, 'v'));
}

TEST_CASE("a backup with any changed byte is refused, and nothing is written") {
  FaultDisk disk;
  const std::string bytes = MakeBackup(disk);
  for (size_t at = 0; at < bytes.size(); at += 1 + at / 97) {
    CAPTURE(at);
    std::string corrupt = bytes;
    corrupt[at] = static_cast<char>(corrupt[at] ^ 0x10);
    WriteFile(disk, "/b", corrupt);
    const auto restored =
        PrepareRestore(disk.env(), OpenSnapshotFile(disk.env(), "/b"), "/data", {});
    REQUIRE(!restored.ok());
    CHECK(Says(restored.status(), at < 10 ? "not a kvd or etcd backup" : "is corrupt"));
    CHECK(!FileExists(disk.env(), "/data").value());
  }
}

TEST_CASE("if the SHA-256 is not checked, the checksums of the files still are") {
  FaultDisk disk;
  std::string bytes = MakeBackup(disk);
  bytes.back() = static_cast<char>(bytes.back() ^ 1);
  WriteFile(disk, "/b", bytes);
  CHECK(Says(ReadSnapshotFile(disk.env(), "/b", CheckSha256::kYes).status(), "SHA-256"));
  CHECK(ReadSnapshotFile(disk.env(), "/b", CheckSha256::kNo).ok());
  bytes[bytes.size() / 2] = static_cast<char>(bytes[bytes.size() / 2] ^ 1);
  WriteFile(disk, "/b", bytes);
  CHECK(Says(ReadSnapshotFile(disk.env(), "/b", CheckSha256::kNo).status(), "is corrupt"));
}

TEST_CASE("truncated, extended, empty and foreign files are refused as backups") {
  FaultDisk disk;
  const std::string bytes = MakeBackup(disk);
  const auto refused = [&](const std::string& content, std::string_view words) {
    CAPTURE(content.size());
    WriteFile(disk, "/b", content);
    const absl::Status status = ReadSnapshotFile(disk.env(), "/b", CheckSha256::kYes).status();
    CHECK(!status.ok());
    CHECK(Says(status, words));
  };
  refused("", "it is empty");
  for (size_t size = 1; size < bytes.size(); size += 1 + size / 31) {
    refused(bytes.substr(0, size), size % 512 == 32 ? "" : "not a valid backup size");
  }
  refused(bytes.substr(0, bytes.size() - 512), "is corrupt");
  refused(bytes.substr(0, bytes.size() - 32) + std::string(512, '\0') + bytes.substr(0, 32),
          "is corrupt");
  refused(std::string(2048 + 32, 'x'), "not a kvd or etcd backup");
  CHECK(Says(ReadSnapshotFile(disk.env(), "/nowhere", CheckSha256::kYes).status(), "/nowhere"));
}

TEST_CASE("a backup file appears only when it is complete and its checksum is right") {
  FaultDisk disk;
  const std::string bytes = MakeBackup(disk);
  const auto save = [&](const std::string& path, const std::string& content, size_t step) {
    auto file = SnapshotFileWriter::Create(disk.env(), path);
    Must(file.status());
    for (size_t at = 0; at < content.size(); at += step)
      Must(file->Append(content.substr(at, step)));
    return file->Finish();
  };
  // The sum is found however the bytes come.
  for (const size_t step :
       {size_t{1}, size_t{7}, size_t{31}, size_t{32}, size_t{33}, size_t{4096}}) {
    CAPTURE(step);
    Must(save("/saved", bytes, step));
    CHECK(ReadFile(disk.env(), "/saved").value() == bytes);
  }
  FaultDisk after(disk.image().AfterPowerLoss(PowerLoss::kDropAll, 1));
  CHECK(ReadSnapshotFile(after.env(), "/saved", CheckSha256::kYes).ok());

  std::string flipped = bytes;
  flipped[bytes.size() / 3] = static_cast<char>(flipped[bytes.size() / 3] ^ 4);
  CHECK(Says(save("/bad", flipped, 1000), "corrupted in transit"));
  CHECK(Says(save("/bad", bytes.substr(0, bytes.size() - 1), 1000), "truncated"));
  CHECK(Says(save("/bad", "", 1), "truncated"));
  CHECK(!FileExists(disk.env(), "/bad").value());
  CHECK(!FileExists(disk.env(), "/bad.part").value());
}

TEST_CASE("the first revision grows with the time, and fits in 14 digits with any clock") {
  constexpr Revision kLimit = 100'000'000'000'000;
  const absl::Time start = absl::FromUnixSeconds(1'800'000'000);
  for (const int years : {-57, 0, 25, 100}) {
    for (const Revision known : {Revision{1}, FirstRevisionAt(start, 1), kLimit / 10 * 9}) {
      const absl::Time now = start + absl::Hours(24 * 365) * years;
      const Revision first = FirstRevisionAt(now, known);
      CHECK(first > known);
      CHECK(first < kLimit);
      CHECK(FirstRevisionAt(now + absl::Seconds(1), known) != first);
    }
  }
  // Restoring an old backup still exceeds a recent restore of a newer one.
  const Revision second = FirstRevisionAt(start + absl::Seconds(1), FirstRevisionAt(start, 1) + 9);
  CHECK(FirstRevisionAt(start + absl::Seconds(2), 1) == second + 100'000);
}

TEST_CASE("a backup is only restored into an empty directory") {
  FaultDisk disk;
  WriteFile(disk, "/b", MakeBackup(disk));
  const auto restore = [&](uint64_t bump) {
    return PrepareRestore(disk.env(), OpenSnapshotFile(disk.env(), "/b"), "/deep/data",
                          {.bump = bump, .mark_compacted = bump > 0})
        .status();
  };
  CHECK(Says(restore(uint64_t{1} << 62), "cannot bump"));
  CHECK(!FileExists(disk.env(), "/deep").value());
  Must(restore(1000));
  CHECK(Says(restore(1000), "is not empty (it contains restore)"));
  const auto found = FindRestore(disk.env(), "/deep/data");
  Must(found.status());
  REQUIRE(found->has_value());
  CHECK((*found)->options.bump == 1000);
  CHECK((*found)->options.mark_compacted);
  CHECK((*found)->options.revision == 41);
  CHECK((*found)->options.cluster_id == kClusterId);
  CHECK(VerifySnapshot(disk.env(), (*found)->snapshot).ok());
  Must(RemoveRestore(disk.env(), "/deep/data"));
  CHECK(!FindRestore(disk.env(), "/deep/data")->has_value());
}

TEST_CASE("after a crash at any point a prepared restore is complete or must be repeated") {
  const size_t stride = CrashStride(11);
  const uint64_t seed = test::Seed() + 500;
  FaultDisk disk;
  WriteFile(disk, "/b", MakeBackup(disk));
  Must(SyncDirectory(disk.env(), "/"));
  const size_t before = disk.operations();
  Must(PrepareRestore(disk.env(), OpenSnapshotFile(disk.env(), "/b"), "/data",
                      {.bump = 5, .mark_compacted = true})
           .status());
  const std::vector<DiskOperation> trace = disk.trace();
  const Judge judge = [&](FaultDisk& after, size_t operations) -> Verdict {
    if (operations < before) return {};
    const auto found = FindRestore(after.env(), "/data");
    if (found.ok() && found->has_value()) {
      const absl::Status whole = VerifySnapshot(after.env(), (*found)->snapshot).status();
      return {.failure = whole.ok() ? "" : Describe(whole), .found = "whole"};
    }
    if (operations == trace.size())
      return {.failure = "an acknowledged restore is gone", .found = ""};
    if (!found.ok() && !Says(found.status(), "left by an interrupted restore")) {
      return {.failure = Describe(found.status()), .found = ""};
    }
    const absl::Status repeated = PrepareRestore(after.env(), OpenSnapshotFile(after.env(), "/b"),
                                                 "/data", {.bump = 5, .mark_compacted = true})
                                      .status();
    return {.failure = repeated.ok() ? "" : Describe(repeated), .found = "whole"};
  };
  const CutCount count = CutEverywhere("restore", trace, seed, stride, judge);
  CHECK(count.cuts > 50);
  std::cout << fmt::format("restore: {} operations, {} cuts, {} of them twice\n", trace.size(),
                           count.cuts, count.nested);
}

}  // namespace
}  // namespace kv::test
