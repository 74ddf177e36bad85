#include "storage/snapshot/snapshot.h"

#include <catch2/catch_test_macros.hpp>

#include "base/status.h"
#include "storage/db/database.h"
#include "tests/support/fault_disk.h"
#include "tests/unit/storage/says.h"

namespace kv::test {
namespace {

std::unique_ptr<Database> OpenState(FaultDisk& disk, const std::string& path) {
  DatabaseOptions options;
  options.write_ahead_log = false;
  options.memtable_bytes = size_t{1} << 20;
  options.background_jobs = 1;
  auto opened = OpenRocksDatabase(disk.env(), path, options);
  INFO(Describe(opened.status()));
  REQUIRE(opened.ok());
  return *std::move(opened);
}

// A complete snapshot of a small database in /outgoing/s.
Snapshot Make(FaultDisk& disk) {
  REQUIRE(CreateDirectory(disk.env(), "/outgoing").ok());
  const std::unique_ptr<Database> database = OpenState(disk, "/state-1");
  WriteSet writes;
  for (int i = 0; i < 100; ++i) writes.Put(fmt::format("key{}", i), std::string(100, 'v'));
  REQUIRE(database->Write(writes, Sync::kNo).ok());
  REQUIRE(database->Flush().ok());
  REQUIRE(database->Checkpoint("/outgoing/s").ok());
  auto snapshot = WriteManifest(disk.env(), "/outgoing/s", {.index = 7, .term = 3}, "members");
  INFO(Describe(snapshot.status()));
  REQUIRE(snapshot.ok());
  return *std::move(snapshot);
}

TEST_CASE("a complete snapshot verifies, also after a power loss") {
  FaultDisk disk;
  const Snapshot snapshot = Make(disk);
  CHECK(snapshot.manifest.TotalBytes() > 0);
  FaultDisk after(disk.image().AfterPowerLoss(PowerLoss::kDropAll, 1));
  const auto verified = VerifySnapshot(after.env(), "/outgoing/s");
  INFO(Describe(verified.status()));
  REQUIRE(verified.ok());
  CHECK(verified->manifest.position == Position{.index = 7, .term = 3});
  CHECK(verified->manifest.members == "members");
  CHECK(EncodeManifest(verified->manifest) == EncodeManifest(snapshot.manifest));
}

TEST_CASE("any flipped, missing or additional byte of a snapshot is found") {
  FaultDisk disk;
  const Snapshot snapshot = Make(disk);
  const DiskImage image = disk.image();
  for (const std::string& path : image.Files()) {
    if (!path.starts_with("/outgoing/s/")) continue;
    const InodeId inode = image.Find(path).value();
    const uint64_t size = image.file(inode).bytes.size();
    for (uint64_t offset = 0; offset < size; offset += 97) {
      DiskImage corrupt = image;
      corrupt.FlipBit(inode, offset, static_cast<int>(offset % 8));
      FaultDisk with(corrupt);
      CHECK_FALSE(VerifySnapshot(with.env(), "/outgoing/s").ok());
    }
    const std::string& bytes = image.file(inode).bytes;
    for (const std::string& other : {bytes + "x", bytes.substr(0, size - 1)}) {
      if (other == bytes) continue;  // The file is empty.
      FaultDisk resized(image);
      REQUIRE(WriteFileAtomically(resized.env(), path, other).ok());
      CHECK_FALSE(VerifySnapshot(resized.env(), "/outgoing/s").ok());
    }
    FaultDisk without(image);
    REQUIRE(without.env()->DeleteFile(path).ok());
    CHECK_FALSE(VerifySnapshot(without.env(), "/outgoing/s").ok());
  }
  FaultDisk more(image);
  REQUIRE(WriteFileAtomically(more.env(), "/outgoing/s/stranger", "x").ok());
  CHECK(Says(VerifySnapshot(more.env(), "/outgoing/s").status(), "do not match"));
}

TEST_CASE("a snapshot without a manifest is refused as incomplete") {
  FaultDisk disk;
  REQUIRE(CreateDirectory(disk.env(), "/s").ok());
  CHECK(VerifySnapshot(disk.env(), "/s").status().code() == absl::StatusCode::kNotFound);
}

TEST_CASE(
    "a placed snapshot is a database, and after any crash the old or the new place is complete") {
  FaultDisk disk;
  const Snapshot snapshot = Make(disk);
  DiskImage image = disk.image();
  const size_t begin = disk.operations();
  REQUIRE(PlaceSnapshot(disk.env(), snapshot, "/state-2").ok());
  CHECK_FALSE(disk.image().Find("/outgoing/s").has_value());
  const std::vector<DiskOperation> trace = disk.trace();
  for (size_t i = begin; i < trace.size(); ++i) {
    image.Apply(trace[i]);
    for (const PowerLoss policy : kPowerLosses) {
      FaultDisk after(image.AfterPowerLoss(policy, i));
      const bool moved = after.image().Find("/state-2").has_value();
      if (i + 1 == trace.size()) CHECK(moved);
      if (moved) {
        CHECK(OpenState(after, "/state-2")->Get("key42").value() == std::string(100, 'v'));
      } else {
        CHECK(VerifySnapshot(after.env(), "/outgoing/s").ok());
      }
    }
  }
}

TEST_CASE("a manifest is decoded as it was encoded, and invalid ones are refused") {
  SnapshotManifest manifest;
  manifest.position = {.index = 1, .term = 1};
  manifest.files = {{.name = "000001.sst", .bytes = 1, .crc32c = 2},
                    {.name = "CURRENT", .bytes = 3, .crc32c = 4}};
  CHECK(DecodeManifest(EncodeManifest(manifest)).ok());
  for (const std::string name :
       {"", ".", "..", "../x", "a/b", "/etc/passwd", "MANIFEST.kvd", "a b", ".hidden"}) {
    SnapshotManifest wrong = manifest;
    wrong.files = {{.name = name, .bytes = 1, .crc32c = 2}};
    CHECK_FALSE(DecodeManifest(EncodeManifest(wrong)).ok());
  }
  SnapshotManifest twice = manifest;
  twice.files = {manifest.files[0], manifest.files[0]};
  CHECK_FALSE(DecodeManifest(EncodeManifest(twice)).ok());
  Record newer = DecodeRecord(EncodeManifest(manifest), "kvd snapshot", "manifest").value();
  newer.format = 9;
  newer.minimum_reader = 9;
  const auto refused = DecodeManifest(EncodeRecord(newer));
  CHECK(refused.status().code() == absl::StatusCode::kFailedPrecondition);
  CHECK(Says(refused.status(), "format 9"));
}

TEST_CASE("a manifest that claims a billion files is refused as cut off") {
  std::string body;
  PutU64(body, 1);
  PutU64(body, 1);
  PutBytes(body, "");
  PutU32(body, 1'000'000'000);
  const std::string bytes =
      EncodeRecord({.kind = "kvd snapshot", .format = 1, .minimum_reader = 1, .body = body});
  CHECK(Says(DecodeManifest(bytes).status(), "truncated"));
}

}  // namespace
}  // namespace kv::test
